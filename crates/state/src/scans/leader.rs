//! Which scan leads a target. Fencing tokens keep a leader that lost its lease from replacing its successor.

use serde::{Deserialize, Serialize};
use trimtab_bus::Expect;
use trimtab_events::ScanRef;
use trimtab_policy::mutant;
use trimtab_runtime::worker::Failure;
use trimtab_target_api::Class;
use uuid::Uuid;

use super::{BUCKET, Scans};
use crate::documents::{Listing, put_if};

/// The heartbeat timeout of a leader. After it, another scan may lead, and executors stop waiting for the leader's scan
/// to end.
pub const LEADER_SILENCE_MS: i64 = 10 * 60 * 1000;

/// The minimum interval between two stored heartbeats of a leader.
const HEARTBEAT_INTERVAL_MS: i64 = 10 * 1000;

/// The current or last scan of a target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leader {
    /// The scan and its fencing token.
    pub scan: ScanRef,
    /// Whether the scan has ended.
    pub ended: bool,
    /// The last heartbeat, in milliseconds since 1970.
    pub at_ms: i64,
}

impl Scans {
    /// The current or last leader of a target.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn leader(&self, target: &str) -> Result<Option<Leader>, Failure> {
        self.get_shared(leader_key(target)).await
    }

    /// The targets that have had a scan, in order of name.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn scanned_targets(&self) -> Result<Vec<String>, Failure> {
        let (prefix, mut targets) = (leader_key(""), Vec::<String>::new());
        let mut listing = Listing::new(self.store.as_ref(), BUCKET, &prefix, 256);
        while let Some(document) = listing.next().await? {
            targets.push(document.key[prefix.len()..].to_owned());
        }
        Ok(targets)
    }

    /// Stores `leader` as the leader of a target.
    ///
    /// # Errors
    /// If the store fails, or the stored leader has a higher fencing token.
    pub async fn lead(&self, target: &str, leader: &Leader) -> Result<(), Failure> {
        // Shard readers write heartbeats to the same document, so this can take several attempts.
        let apply = |stored: Option<Leader>| match stored.map_or(0, |stored| stored.scan.fence) {
            fence if fence > leader.scan.fence && !mutant!(IgnoreLeaderFence) => Err(Failure::new(
                Class::Gone,
                format!("the lease of scan {} was lost to a leader with fencing token {fence}", leader.scan.id),
            )),
            _ => Ok((Some(leader.clone()), ())),
        };
        self.compare_and_set(&leader_key(target), apply).await
    }

    /// Abandons the unfinished scan of a target, if there is one, and returns its id.
    ///
    /// Only for a process that is the sole user of the store and starts with an empty bus: the previous leader and all
    /// its events are then gone. Otherwise the next scan would wait for [`LEADER_SILENCE_MS`].
    ///
    /// # Errors
    /// If the store fails, or the leader changes concurrently.
    pub async fn abandon(&self, target: &str) -> Result<Option<Uuid>, Failure> {
        self.store.delete(BUCKET, &super::requests::requests_key(target), Expect::Anything).await?;
        let key = leader_key(target);
        let Some((leader, revision)) = self.get::<Leader>(&key).await? else { return Ok(None) };
        if leader.ended {
            return Ok(None);
        }
        self.store.delete(BUCKET, &key, Expect::Revision(revision)).await?;
        self.forget(leader.scan.id).await?;
        Ok(Some(leader.scan.id))
    }

    /// Whether `scan` is the running leader. If so, records a heartbeat for it.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn leads(&self, target: &str, scan: Uuid, now_ms: i64) -> Result<bool, Failure> {
        let key = leader_key(target);
        let Some((mut leader, revision)) = self.get::<Leader>(&key).await? else { return Ok(false) };
        if leader.scan.id != scan || leader.ended {
            return Ok(false);
        }
        if now_ms.abs_diff(leader.at_ms) > HEARTBEAT_INTERVAL_MS.unsigned_abs() {
            leader.at_ms = now_ms;
            // A conflict means another heartbeat or a new leader. The next call detects a new leader.
            put_if(self.store.as_ref(), BUCKET, &key, &leader, Expect::Revision(revision)).await?;
        }
        Ok(true)
    }
}

fn leader_key(target: &str) -> String {
    format!("leader/{target}")
}
