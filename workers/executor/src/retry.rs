//! Lets a plan be applied again.

use std::collections::HashMap;

use trimtab_events::{Status, Verdict};
use trimtab_runtime::journal;
use trimtab_runtime::journal::RecordKind;
use trimtab_runtime::worker::Failure;
use uuid::Uuid;

use crate::executor::Executor;
use crate::intents::IntentState;
use crate::records::{OutcomeHeader, read_outcome};

impl Executor {
    /// Allows another attempt at each action of a plan that failed or was skipped. Each attempt revalidates its
    /// decision, so an action that had a partial effect is skipped as changed. Redelivered events never take this path.
    pub async fn reopen_unfinished(&self, scan: Uuid) -> Result<(), Failure> {
        let mut latest = HashMap::new();
        let id = scan.to_string();
        journal::read(self.parts.journal.path(), |record| {
            if record.kind == RecordKind::Outcome {
                let header = OutcomeHeader::read(&record.body);
                if header.scan_id() == id {
                    latest.insert(header.key(), record.body);
                }
            }
        })?;
        for (key, body) in latest {
            let Some(outcome) = read_outcome(body) else { continue };
            let closed = self.intents.get(&key) == Some(IntentState::Closed);
            if !(closed && matches!(outcome.status, Status::Failed | Status::Skipped)) {
                continue;
            }
            // An attempt that reached the target has reserved its part of `max_acts` and `max_bytes`.
            if outcome.before.is_some() && outcome.verdict != Verdict::Mark {
                self.parts.scans.release_reservation(scan, u64::try_from(outcome.predicted_bytes).unwrap_or(0)).await?;
            }
            self.intents.remove(&key);
        }
        Ok(())
    }
}
