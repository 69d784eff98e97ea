//! The targets on which no action may start, because an action had an effect that its decision did not list.

use serde::{Deserialize, Serialize};
use trimtab_bus::Expect;
use trimtab_bus::internal::PROTECTION_RECORDS;
use trimtab_runtime::worker::Failure;
use trimtab_target_api::Class;
use uuid::Uuid;

use super::Scans;
use crate::documents::put_if;

/// One document for all targets, beside the protections: only there may both executors and operators write on NATS.
const KEY: &str = "stops";

/// The most stops of one target that are stored. The audit log has all of them.
const MAX_PER_TARGET: usize = 20;

/// An action that has stopped its target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stop {
    /// The name of the target.
    pub target: String,
    /// The action's decision.
    pub decision: Uuid,
    /// The action's resource.
    pub subject: String,
    /// What the decision did not list.
    pub found: String,
}

impl std::fmt::Display for Stop {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Stop { target, decision, subject, found } = self;
        write!(
            f,
            "target {target} is stopped after an unplanned change during the action on {subject}: {found}; review \
             `trimtab audit show {decision}`, then resume with `trimtab confirm {decision} --by NAME` on the same store"
        )
    }
}

/// Reads and writes the stops in the store of these scans.
pub struct Stops<'a>(pub &'a Scans);

impl Stops<'_> {
    /// Concurrent callers share one read, which starts after their calls.
    async fn read(&self) -> Result<(Vec<Stop>, Expect), Failure> {
        let store = self.0.store.clone();
        let read = async move { Ok(store.get(PROTECTION_RECORDS, KEY).await?) };
        let Some(document) = self.0.reads.share(KEY.to_owned(), std::future::ready(()), read).await? else {
            return Ok((Vec::new(), Expect::Absent));
        };
        let stops = serde_json::from_slice(&document.value).map_err(|e| {
            let next = "search the audit log for the reason `unplanned`, then remove the document";
            Failure::new(Class::Invalid, format!("document {PROTECTION_RECORDS}/{KEY} is damaged: {e}; {next}"))
        })?;
        Ok((stops, Expect::Revision(document.revision)))
    }

    async fn update(&self, change: impl Fn(&mut Vec<Stop>)) -> Result<(), Failure> {
        loop {
            let (mut stops, expect) = self.read().await?;
            change(&mut stops);
            if put_if(self.0.store.as_ref(), PROTECTION_RECORDS, KEY, &stops, expect).await? {
                return Ok(());
            }
        }
    }

    /// The unconfirmed stops of all targets, oldest first.
    pub async fn all(&self) -> Result<Vec<Stop>, Failure> {
        Ok(self.read().await?.0)
    }

    /// The latest unconfirmed stop of a target.
    pub async fn latest(&self, target: &str) -> Result<Option<Stop>, Failure> {
        Ok(self.all().await?.into_iter().rfind(|stop| stop.target == target))
    }

    /// Stops a target. Idempotent.
    pub async fn add(&self, stop: &Stop) -> Result<(), Failure> {
        self.update(|stops| {
            stops.retain(|other| other.decision != stop.decision);
            let mut own = stops.iter().enumerate().filter(|(_, other)| other.target == stop.target);
            if let Some((last, _)) = own.nth(MAX_PER_TARGET - 1) {
                stops.remove(last);
            }
            stops.push(stop.clone());
        })
        .await
    }

    /// The stop that a decision has caused, after the earlier ones of its target. Empty if it has caused none.
    pub async fn through(&self, decision: Uuid) -> Result<Vec<Stop>, Failure> {
        let stops = self.all().await?;
        let Some(at) = stops.iter().position(|stop| stop.decision == decision) else { return Ok(Vec::new()) };
        Ok(stops[..=at].iter().filter(|stop| stop.target == stops[at].target).cloned().collect())
    }

    /// Removes the stops that an operator has reviewed. Any that were added since stay.
    pub async fn confirm(&self, reviewed: &[Stop]) -> Result<(), Failure> {
        self.update(|stops| stops.retain(|stop| !reviewed.contains(stop))).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stop(target: &str, id: u128) -> Stop {
        Stop { target: target.into(), decision: Uuid::from_u128(id), subject: "t".into(), found: "f".into() }
    }

    #[tokio::test]
    async fn confirmation_leaves_later_stops_and_other_targets() {
        let scans = Scans::new(std::sync::Arc::new(trimtab_bus::MemoryStore::default()));
        let stops = Stops(&scans);
        for id in 0..50 {
            stops.add(&stop(if id == 0 { "west" } else { "east" }, id)).await.unwrap();
        }
        let reviewed = stops.through(Uuid::from_u128(49)).await.unwrap();
        assert_eq!(reviewed.len(), MAX_PER_TARGET);
        stops.add(&stop("east", 50)).await.unwrap();
        stops.confirm(&reviewed).await.unwrap();
        assert_eq!(stops.all().await.unwrap(), [stop("west", 0), stop("east", 50)]);

        scans.store.put(PROTECTION_RECORDS, KEY, b"{", Expect::Anything).await.unwrap();
        assert!(stops.latest("north").await.is_err());
    }
}
