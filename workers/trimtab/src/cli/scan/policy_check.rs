//! Compares the policies of the running scanners and deciders, which they publish as NATS service metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use async_nats::{Client, Subscriber};
use futures::StreamExt;
use serde::Deserialize;

use crate::cli::table::printable;

/// The wait for the first reply of a role, and for each further one.
const FIRST_REPLY: Duration = Duration::from_secs(2);
const NEXT_REPLY: Duration = Duration::from_millis(50);

#[derive(Deserialize)]
struct ServiceInfo {
    metadata: BTreeMap<String, String>,
}

/// The requests are sent before the scan, so that all replies have normally arrived when it ends.
pub(super) struct PolicyCheck {
    scanners: Subscriber,
    deciders: Subscriber,
}

impl PolicyCheck {
    /// `None` if the requests cannot be sent. The check is advisory: a decider also logs the candidates that it drops.
    pub(super) async fn start(client: &Client) -> Option<PolicyCheck> {
        let request = async |role: &str| {
            let inbox = client.new_inbox();
            let replies = client.subscribe(inbox.clone()).await.ok()?;
            client.publish_with_reply(format!("$SRV.INFO.trimtab-{role}"), inbox, "".into()).await.ok()?;
            Some(replies)
        };
        Some(PolicyCheck { scanners: request("scanner").await?, deciders: request("decider").await? })
    }

    /// One warning for each decider whose policy differs from that of a scanner of `target`.
    pub(super) async fn warnings(self, target: &str) -> Vec<String> {
        let (mut scanners, deciders) = tokio::join!(collect(self.scanners), collect(self.deciders));
        scanners.retain(|scanner| scanner.target == target);
        let compare = |decider: &Worker| {
            let scanner = scanners.iter().find(|scanner| scanner.policy != decider.policy)?;
            Some(printable(&format!(
                "decider {} has other rules than scanner {} (policy {} instead of {}), so proposed actions may not \
                 run; start both with the same --config",
                decider.instance, scanner.instance, decider.policy, scanner.policy
            )))
        };
        deciders.iter().filter_map(compare).collect()
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Worker {
    instance: String,
    target: String,
    policy: String,
}

async fn collect(mut replies: Subscriber) -> BTreeSet<Worker> {
    let (mut workers, mut wait) = (BTreeSet::new(), FIRST_REPLY);
    while let Ok(Some(reply)) = tokio::time::timeout(wait, replies.next()).await {
        wait = NEXT_REPLY;
        let Ok(ServiceInfo { mut metadata }) = serde_json::from_slice(&reply.payload) else { continue };
        // Release 0.1.0 does not publish its policy.
        if let [Some(instance), Some(target), Some(policy)] =
            ["instance", "target", "policy"].map(|key| metadata.remove(key))
        {
            workers.insert(Worker { instance, target, policy });
        }
    }
    workers
}
