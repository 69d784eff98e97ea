//! Lets a plan be applied again.

use std::collections::HashMap;

use trimtab_events::{Outcome, Status, Verdict};
use uuid::Uuid;

use super::{Executor, Intent, lock, outcome_key};
use trimtab_runtime::journal::{self, RecordKind};
use trimtab_runtime::worker::Failure;

impl Executor {
    /// Allows another attempt at each action of a plan that failed or was skipped. Each attempt revalidates its decision,
    /// so an action that had a partial effect is skipped as changed. Redelivered events never take this path.
    pub async fn reopen_unfinished(&self, scan: Uuid) -> Result<(), Failure> {
        let mut latest = HashMap::new();
        let id = scan.to_string();
        journal::read(self.parts.journal.path(), |record| {
            if record.kind == RecordKind::Outcome && record.body["scan"]["id"] == id.as_str() {
                latest.insert(outcome_key(&record.body), record.body);
            }
        })?;
        for (key, body) in latest {
            let Ok(outcome) = serde_json::from_value::<Outcome>(body) else { continue };
            let closed = lock(&self.intents).get(&key) == Some(&Intent::Closed);
            if !(closed && matches!(outcome.status, Status::Failed | Status::Skipped)) {
                continue;
            }
            // An attempt that reached the target has reserved its part of `max_acts` and `max_bytes`.
            if outcome.before.is_some() && outcome.verdict != Verdict::Mark {
                self.parts.scans.give_back(scan, u64::try_from(outcome.predicted_bytes).unwrap_or(0)).await?;
            }
            lock(&self.intents).remove(&key);
        }
        Ok(())
    }
}
