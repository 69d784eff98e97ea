//! Executes reviewed decisions in this process, for `trimtab apply` and the console.

use std::time::Duration;

use trimtab_events::{Decision, Outcome};
use trimtab_runtime::worker::{Failure, Publisher};
use trimtab_target_api::Class;

use crate::Executor;
#[allow(deprecated, reason = "released name")]
pub use crate::compat::carry_out;

/// Retries after a transient error. The delay doubles each time, for 30 s in total.
const MAX_RETRIES: u32 = 4;

/// Executes one decision. Waits if it is not valid yet, which happens when the planning host's clock is slightly ahead.
/// Retries transient errors, because no queue would redeliver an action that has started.
///
/// # Errors
/// As [`Executor::execute`].
pub async fn execute(executor: &Executor, decision: &Decision, out: &Publisher) -> Result<Outcome, Failure> {
    let mut failures = 0;
    loop {
        match executor.execute(decision, out).await {
            Err(Failure::Later { after, .. }) => tokio::time::sleep(after).await,
            Err(Failure::Failed { class: Class::Transient, why }) if failures < MAX_RETRIES => {
                failures += 1;
                tracing::warn!(subject = decision.subject, why, "the action failed; retrying");
                tokio::time::sleep(Duration::from_secs(1 << failures)).await;
            }
            result => return result,
        }
    }
}
