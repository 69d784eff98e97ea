//! Tells other hosts until when an orphan deletion can be undone, and when bookies were made to drop deleted data.

use trimtab_bus::Expect;
use trimtab_runtime::worker::Failure;

use super::{Activity, OWN};

const DEADLINE: &str = "deadline";
const COLLECTED: &str = "collected";

impl Activity {
    /// The time until which the latest orphan deletion can be undone, in milliseconds since 1970.
    pub async fn undo_deadline(&self) -> Result<Option<i64>, Failure> {
        self.read_undo_time(DEADLINE).await
    }

    /// Sets [`Activity::undo_deadline`]. Call it before the deletion.
    pub async fn set_undo_deadline(&self, at_ms: i64) -> Result<(), Failure> {
        self.put(OWN, &self.undo_key(DEADLINE), &at_ms, Expect::Anything).await
    }

    /// A requested pass may have dropped the data of any ledger that was deleted before this time.
    pub async fn collected_until(&self) -> Result<Option<i64>, Failure> {
        self.read_undo_time(COLLECTED).await
    }

    /// Sets [`Activity::collected_until`].
    pub async fn set_collected_until(&self, at_ms: Option<i64>) -> Result<(), Failure> {
        self.put(OWN, &self.undo_key(COLLECTED), &at_ms, Expect::Anything).await
    }

    async fn read_undo_time(&self, name: &str) -> Result<Option<i64>, Failure> {
        Ok(self.document::<Option<i64>>(OWN, &self.undo_key(name)).await?.and_then(|(at_ms, _)| at_ms))
    }

    /// Outside the prefix that scans list in the same bucket.
    fn undo_key(&self, name: &str) -> String {
        format!("undo.{}/{name}", self.target)
    }
}
