//! Executes reviewed decisions in this process, for `trimtab apply` and the console.

use std::time::Duration;

use tracing::{Instrument, Span, field, info_span};
use trimtab_events::{Decision, Outcome};
use trimtab_runtime::telemetry;
use trimtab_runtime::worker::{Failure, Publisher};
use trimtab_target_api::Class;
use uuid::Uuid;

use crate::Executor;
#[allow(deprecated, reason = "released name")]
pub use crate::compat::carry_out;

/// Retries after a transient error. The delay doubles each time, for 30 s in total.
const MAX_RETRIES: u32 = 4;

/// The span of an approved plan.
pub fn plan_span(plan: Uuid) -> Span {
    info_span!("approved", otel.name = "approved plan", trimtab.scan = %plan, trimtab.by = field::Empty)
}

/// Starts the trace of one action, with a link to the current span, which is the plan's. One trace for a whole plan
/// would be too large to store or to read.
pub fn action_span(decision: &Decision) -> Span {
    let span = info_span!(
        parent: None,
        "decision",
        otel.name = "approved decision",
        trimtab.scan = %decision.scan.id,
        trimtab.decision = %decision.id,
        trimtab.subject = decision.subject,
    );
    telemetry::link(&span, &telemetry::trace_of(&Span::current()));
    span
}

/// Executes one decision in its own trace. Waits if it is not valid yet, which happens when the planning host's clock
/// is slightly ahead. Retries transient errors, because no queue would redeliver an action that has started.
///
/// # Errors
/// As [`Executor::execute`].
pub async fn execute(executor: &Executor, decision: &Decision, publisher: &Publisher) -> Result<Outcome, Failure> {
    let (span, mut failures) = (action_span(decision), 0);
    loop {
        let delay = match executor.execute(decision, publisher).instrument(span.clone()).await {
            result if executor.stop.is_cancelled() => return result,
            Err(Failure::Later { after, .. }) => after,
            Err(Failure::Failed { class: Class::Transient, why }) if failures < MAX_RETRIES => {
                failures += 1;
                tracing::warn!(parent: &span, subject = decision.subject, why, "the action failed; retrying");
                Duration::from_secs(1 << failures)
            }
            result => return result,
        };
        executor.stop.run_until_cancelled(tokio::time::sleep(delay)).await;
    }
}
