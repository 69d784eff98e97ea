//! Finds the running processes through their NATS micro services.

use std::collections::BTreeMap;
use std::time::Duration;

use async_nats::{Client, Message, PublishError, StatusCode, SubscribeError};
use futures::future::try_join_all;
use futures::{Stream, StreamExt};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use trimtab_state::internal::status::{Keys, Worker};
use trimtab_target_api::internal::response_timeout;

use super::Patience;
use crate::micro::{self, ADVERTISED, Advertised};

/// The services, in the order of the pipeline.
const SERVICES: [&str; 7] = ["run", "scanner", "decider", "executor", "audit", "console", "recovery"];
/// The wait for a reply that is known to be due. Readiness checks can take 2 s.
const DUE_REPLY: Duration = Duration::from_secs(4);

/// Why the running processes are unknown.
#[derive(Debug, thiserror::Error)]
pub(super) enum DiscoveryError {
    #[error("cannot subscribe to the replies: {0}")]
    Subscribe(#[from] SubscribeError),
    #[error("cannot send the request: {0}")]
    Publish(#[from] PublishError),
    #[error("invalid reply to {subject}: {source}")]
    InvalidReply { subject: String, source: serde_json::Error },
    #[error(
        "no reply to {subject} within {} s; a process is not responding, or this NATS user may not send the request",
        .waited.as_secs()
    )]
    NoReply { subject: String, waited: Duration },
}

/// How many replies a request gets.
#[derive(Clone, Copy)]
enum Replies {
    Exactly(usize),
    /// The protocol does not announce how many processes there are.
    Unknown(Patience),
}

impl Patience {
    /// The wait for a further reply, which normally runs to its end.
    fn further_reply(self) -> Duration {
        match self {
            // As long as a readiness check may take.
            Patience::Thorough => Duration::from_secs(2),
            Patience::Brief => Duration::from_millis(500),
        }
    }
}

#[derive(Deserialize)]
struct ServiceInfo {
    version: String,
    metadata: BTreeMap<String, String>,
}

#[derive(Deserialize)]
struct StatusReply {
    instance: String,
    target: String,
    checks: BTreeMap<String, String>,
    #[serde(default)]
    clusters: BTreeMap<String, usize>,
}

/// Fails unless every service has either replied or is known to have no process.
pub(super) async fn find_workers(client: &Client, patience: Patience) -> Result<Vec<Worker>, DiscoveryError> {
    let services = try_join_all(SERVICES.map(|role| find_service(client, role, patience))).await?;
    Ok(services.into_iter().flatten().collect())
}

async fn find_service(client: &Client, role: &str, patience: Patience) -> Result<Vec<Worker>, DiscoveryError> {
    let services: Vec<ServiceInfo> =
        request_all(client, format!("$SRV.INFO.trimtab-{role}"), Replies::Unknown(patience)).await?;
    if services.is_empty() {
        return Ok(Vec::new());
    }
    // Without these replies, the checks of each process are reported as unknown.
    let mut replies: Vec<StatusReply> =
        request_all(client, micro::subject(role), Replies::Exactly(services.len())).await.unwrap_or_default();
    let mut workers = Vec::new();
    for ServiceInfo { version, mut metadata } in services {
        let [instance, target] = ["instance", "target"].map(|key| metadata.remove(key).unwrap_or_default());
        let reply = replies.iter().position(|reply| reply.instance == instance && reply.target == target);
        let reply = reply.map(|at| replies.swap_remove(at));
        let (checks, clusters) = reply.map(|reply| (Some(reply.checks), reply.clusters)).unwrap_or_default();
        let (targets, keys) = match metadata.get(ADVERTISED).and_then(|text| serde_json::from_str(text).ok()) {
            Some(Advertised { targets, signing_keys: signing, trusted_deciders, trusted_executors, .. }) => {
                (targets.into_iter().collect(), Some(Keys { signing, trusted_deciders, trusted_executors }))
            }
            None => ([(target, None)].into(), None),
        };
        workers.push(Worker { role: role.to_owned(), instance, version, targets, checks, clusters, keys });
    }
    workers.sort_by(|one, other| one.instance.cmp(&other.instance));
    Ok(workers)
}

/// Sends a request and collects the replies.
async fn request_all<T: DeserializeOwned>(
    client: &Client,
    subject: String,
    replies: Replies,
) -> Result<Vec<T>, DiscoveryError> {
    let inbox = client.new_inbox();
    let subscription = client.subscribe(inbox.clone()).await?;
    client.publish_with_reply(subject.clone(), inbox, "".into()).await?;
    collect_replies(subscription, &subject, replies).await
}

async fn collect_replies<T: DeserializeOwned>(
    mut messages: impl Stream<Item = Message> + Unpin,
    subject: &str,
    expected: Replies,
) -> Result<Vec<T>, DiscoveryError> {
    let (mut replies, due) = (Vec::new(), response_timeout(DUE_REPLY));
    loop {
        let wait = match expected {
            Replies::Exactly(count) if replies.len() == count => break,
            Replies::Unknown(patience) if !replies.is_empty() => patience.further_reply(),
            _ => due,
        };
        match tokio::time::timeout(wait, messages.next()).await {
            Ok(Some(reply)) if reply.status == Some(StatusCode::NO_RESPONDERS) => break,
            Ok(Some(reply)) => {
                let parsed = serde_json::from_slice(&reply.payload);
                replies.push(
                    parsed.map_err(|source| DiscoveryError::InvalidReply { subject: subject.to_owned(), source })?,
                );
            }
            _ if replies.is_empty() => {
                return Err(DiscoveryError::NoReply { subject: subject.to_owned(), waited: due });
            }
            _ => break,
        }
    }
    Ok(replies)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn status_finds_a_process_that_replies_much_later_than_another() {
        let replies = futures::stream::iter([0_u64, 1_900]).then(async |delay_ms| {
            tokio::time::sleep(Duration::from_millis(delay_ms)).await;
            let (subject, payload) = ("inbox".into(), delay_ms.to_string().into());
            Message { subject, reply: None, payload, headers: None, status: None, description: None, length: 0 }
        });
        let replies = Box::pin(replies.chain(futures::stream::pending()));
        let found = collect_replies::<u64>(replies, "request", Replies::Unknown(Patience::Thorough)).await;
        assert_eq!(found.unwrap(), [0, 1_900]);
    }
}
