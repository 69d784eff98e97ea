//! Finds the running processes through their NATS micro services.

use std::collections::BTreeMap;
use std::time::Duration;

use async_nats::{Client, StatusCode};
use futures::StreamExt;
use futures::future::try_join_all;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::pipeline::{Keys, Worker};
use crate::micro::{self, ADVERTISED, Advertised};

/// The services, in the order of the pipeline.
const SERVICES: [&str; 7] = ["run", "scanner", "decider", "executor", "audit", "console", "recovery"];
/// The wait for a reply that is known to be due. Readiness checks can take 2 s.
const DUE_REPLY: Duration = Duration::from_secs(4);
/// The wait for a further reply. The protocol does not announce how many there are.
const FURTHER_REPLY: Duration = Duration::from_millis(500);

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
}

/// Fails unless every service has either replied or is known to have no process.
pub(super) async fn find_workers(client: &Client) -> Result<Vec<Worker>, String> {
    let services = try_join_all(SERVICES.map(|role| find_service(client, role))).await?;
    Ok(services.into_iter().flatten().collect())
}

async fn find_service(client: &Client, role: &str) -> Result<Vec<Worker>, String> {
    let services: Vec<ServiceInfo> = request_all(client, format!("$SRV.INFO.trimtab-{role}"), None).await?;
    if services.is_empty() {
        return Ok(Vec::new());
    }
    // Without these replies, the checks of each process are reported as unknown.
    let mut replies: Vec<StatusReply> =
        request_all(client, micro::subject(role), Some(services.len())).await.unwrap_or_default();
    let mut workers = Vec::new();
    for ServiceInfo { version, mut metadata } in services {
        let [instance, target] = ["instance", "target"].map(|key| metadata.remove(key).unwrap_or_default());
        let reply = replies.iter().position(|reply| reply.instance == instance && reply.target == target);
        let checks = reply.map(|at| replies.swap_remove(at).checks);
        let (targets, keys) = match metadata.get(ADVERTISED).and_then(|text| serde_json::from_str(text).ok()) {
            Some(Advertised { targets, signing_keys: signing, trusted_deciders, trusted_executors, .. }) => {
                (targets.into_iter().collect(), Some(Keys { signing, trusted_deciders, trusted_executors }))
            }
            None => ([(target, None)].into(), None),
        };
        workers.push(Worker { role: role.to_owned(), instance, version, targets, checks, keys });
    }
    workers.sort_by(|one, other| one.instance.cmp(&other.instance));
    Ok(workers)
}

/// Sends a request and collects the replies, at most the `expected` number.
async fn request_all<T: DeserializeOwned>(
    client: &Client,
    subject: String,
    expected: Option<usize>,
) -> Result<Vec<T>, String> {
    let inbox = client.new_inbox();
    let mut subscription = client.subscribe(inbox.clone()).await.map_err(|e| e.to_string())?;
    client.publish_with_reply(subject.clone(), inbox, "".into()).await.map_err(|e| e.to_string())?;
    let mut replies = Vec::new();
    while expected != Some(replies.len()) {
        let wait = if replies.is_empty() || expected.is_some() { DUE_REPLY } else { FURTHER_REPLY };
        match tokio::time::timeout(wait, subscription.next()).await {
            Ok(Some(reply)) if reply.status == Some(StatusCode::NO_RESPONDERS) => break,
            Ok(Some(reply)) => {
                let parsed = serde_json::from_slice(&reply.payload);
                replies.push(parsed.map_err(|e| format!("invalid reply to {subject}: {e}"))?);
            }
            _ if replies.is_empty() => {
                return Err(format!(
                    "no reply to {subject} within {} s; a process is not responding, or this NATS user may not send \
                     the request",
                    DUE_REPLY.as_secs()
                ));
            }
            _ => break,
        }
    }
    Ok(replies)
}
