//! Checks a seeded cluster before it is cached: on a copy, the broker must free what each topic's [`Fate`] specifies.

use std::path::Path;

use anyhow::{Result, ensure};
use serde_json::Value;

use super::{Fate, SeededCluster};
use crate::eventually;
use crate::java::{JavaClient, Listed, segment};
use crate::pulsar::PulsarRig;

pub(super) fn validate(archive: &Path, note: &Value) -> Result<()> {
    ensure!(note["orphans"].as_array().is_some_and(|ids| !ids.is_empty()), "no orphan ledgers: {note}");
    let rig = PulsarRig::builder().restore(archive).start()?;
    let mut client = rig.client()?;
    // List everything first: one request can make the broker load and trim a topic's neighbours.
    let mut topics = Vec::new();
    for (name, fate) in SeededCluster::topics() {
        let before = client.listed(&SeededCluster::managed_ledger(&name))?;
        match fate {
            Fate::Trim(due) | Fate::ExpireThenTrim(due) => topics.push((name, fate, due, before)),
            Fate::Blocked => topics.push((name, fate, 0, before)),
            _ => {}
        }
    }
    // Loading a topic with a backlog quota would evict its backlog.
    for (name, fate, due, before) in topics.iter().filter(|(name, ..)| !name.contains("quota/")) {
        let path: Vec<String> = name.trim_start_matches("persistent://").splitn(3, '/').map(segment).collect();
        let post = |action: &str| rig.rest("POST", &format!("persistent/{}/{action}", path.join("/")), None);
        let reply = post("trim")?;
        if *fate != Fate::Blocked {
            reply.ok()?;
        }
        if let Fate::ExpireThenTrim(_) = fate {
            let reply = post("all_subscription/expireMessages/3600")?;
            ensure!([204, 409].contains(&reply.status), "{name}: {reply:?}");
            // Expiry is asynchronous.
            eventually!(
                format!("{due} freed ledgers of {name}"),
                {
                    post("trim")?.ok()?;
                    freed(&mut client, name, before)?
                },
                |ids| ids.len() >= *due
            );
        }
    }
    for (name, _, due, before) in &topics {
        let what = format!("{due} freed ledgers of {name}, which had {before:?}");
        let ids = eventually!(what, freed(&mut client, name, before)?, |ids| ids.len() >= *due);
        ensure!(ids.len() == *due, "expected {what}; found {ids:?}");
    }
    Ok(())
}

/// The non-empty ledgers of `before` that the topic no longer lists.
fn freed(client: &mut JavaClient, topic: &str, before: &[Listed]) -> Result<Vec<i64>> {
    let after = client.listed(&SeededCluster::managed_ledger(topic))?;
    let ids = before.iter().filter(|ledger| ledger.entries > 0).map(|ledger| ledger.id);
    Ok(ids.filter(|id| after.iter().all(|ledger| ledger.id != *id)).collect())
}
