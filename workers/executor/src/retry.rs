//! Lets a plan be applied again.

use trimtab_events::{Outcome, Status, Verdict};
use trimtab_runtime::worker::Failure;
use uuid::Uuid;

use crate::executor::Executor;
use crate::intents::IntentState;

impl Executor {
    /// Allows another attempt at each action of a plan that failed or was skipped. Each attempt revalidates its
    /// decision, so an action that had a partial effect is skipped as changed. Redelivered events never take this path.
    pub async fn reopen_unfinished(&self, scan: Uuid) -> Result<(), Failure> {
        for key in self.parts.journal.list_finished_actions(&scan.to_string()).await? {
            // A plan can have many actions, and a lookup does not yield.
            tokio::task::yield_now().await;
            let Some(outcome) = self.read_last_outcome(&key).await? else { continue };
            let closed = self.intents.get(&key).await? == Some(IntentState::Closed);
            if !(closed && matches!(outcome.status, Status::Failed | Status::Skipped)) {
                continue;
            }
            // The next attempt takes the reservation over. A release here would be repeated after a crash.
            let bytes = u64::try_from(outcome.predicted_bytes).unwrap_or(0);
            self.intents.reopen(key, has_reservation(&outcome).then_some(bytes));
        }
        Ok(())
    }
}

/// An attempt that reached the target has reserved its part of `max_acts` and `max_bytes`.
pub(crate) fn has_reservation(outcome: &Outcome) -> bool {
    outcome.before.is_some() && outcome.verdict != Verdict::Mark
}
