//! [`Client::apply`] and its outcomes.

use trimtab_events::internal::measured_bytes;
use trimtab_events::{Decision, Reason};
use trimtab_executor::internal::is_stop;
use trimtab_runtime::worker::Failure;
use trimtab_scanner::internal::view::Actions;
use trimtab_target_api::internal::last_check::CANCELLED;

use super::execution::{Approval, Executed, Execution};
use super::plan::known_bytes;
use super::{Client, Plan, Result};
use crate::error::Usage;

/// The state of an action after [`Client::apply`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Status {
    /// The target's metadata confirms the action.
    Done,
    /// The target accepted the request, but its metadata does not show the result yet.
    Pending,
    /// The action did not run, for example because its resource has changed or is protected now.
    Skipped,
    /// The action failed or could not be verified. It may have changed the target.
    Failed,
}

/// The result of one action.
#[derive(Debug, Clone)]
pub struct Outcome {
    id: String,
    subject: String,
    status: Status,
    freed_bytes: Option<u64>,
    reasons: Vec<Reason>,
}

impl Outcome {
    fn new(decision: &Decision, result: Executed) -> Outcome {
        let only = |code: &'static str, error: Failure| {
            vec![Reason { rule: code.into(), says: error.to_string(), inputs: Default::default() }]
        };
        let (status, freed_bytes, reasons) = match result {
            Ok(outcome) => {
                let status = match outcome.status {
                    trimtab_events::Status::Done => Status::Done,
                    trimtab_events::Status::Pending => Status::Pending,
                    trimtab_events::Status::Skipped => Status::Skipped,
                    trimtab_events::Status::Failed => Status::Failed,
                };
                let (name, verdict, reasons) = (outcome.status.name(), outcome.verdict.name(), &outcome.reasons);
                let freed = measured_bytes(name, verdict, outcome.freed_bytes, outcome.predicted_bytes, reasons)
                    .and_then(|bytes| known_bytes(&outcome.subject, bytes, reasons));
                (status, freed.filter(|_| matches!(status, Status::Done | Status::Skipped)), outcome.reasons)
            }
            Err(error @ Failure::Later { .. }) => (Status::Skipped, Some(0), only(CANCELLED, error)),
            Err(error) => (Status::Failed, None, only("error", error)),
        };
        Outcome { id: decision.id.to_string(), subject: decision.subject.clone(), status, freed_bytes, reasons }
    }

    /// The action's id in the audit log, for [`Client::undo`].
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The canonical name of the resource.
    pub fn subject(&self) -> &str {
        &self.subject
    }

    /// Whether the action ran.
    pub fn status(&self) -> Status {
        self.status
    }

    /// The freed bytes, for one replica. `None` if that is unknown. For JetStream it is the decrease in the stream's
    /// size, which is too low if messages arrived meanwhile or the server was still removing some.
    pub fn freed_bytes(&self) -> Option<u64> {
        self.freed_bytes
    }

    /// The code and the message of each reason for the status.
    pub fn reasons(&self) -> impl Iterator<Item = (&str, &str)> {
        self.reasons.iter().map(|reason| (&*reason.rule, &*reason.says))
    }

    /// Whether an unplanned effect has stopped all actions on the target, until an operator runs `trimtab confirm`.
    pub fn is_target_stopped(&self) -> bool {
        self.reasons.iter().any(is_stop)
    }
}

impl Client {
    /// Executes a plan's actions, as `trimtab apply` does, even if the settings have `mode = "dry-run"`. Each is
    /// checked again on fresh metadata first. The audit log names `by` as the approver.
    ///
    /// Returns one outcome for each action, including those that failed. A plan can be applied again: no action that
    /// is done runs twice.
    ///
    /// # Errors
    /// Before any action, if the plan has expired, is for another cluster or exceeds a safety limit, or if the
    /// protections cannot be read. Later only if a shared store is lost; the audit log then has the actions that ran.
    pub fn apply(&self, plan: &Plan, by: &str) -> impl Future<Output = Result<Vec<Outcome>>> + Send + use<> {
        let (plan, by) = (plan.clone(), by.to_owned());
        self.call(async move |client| {
            anyhow::ensure!(!by.trim().is_empty(), Usage("`by` is empty; give the name for the audit log".to_owned()));
            let mut outcomes = Vec::new();
            if let Some(execution) = client.start(&plan, &by).await? {
                let mut collect = |decision: &Decision, result| outcomes.push(Outcome::new(decision, result));
                execution.run(&mut plan.decisions().cloned().map(Ok), &mut collect).await?;
            }
            Ok(outcomes)
        })
    }

    /// Starts the executor for a plan within the limits. Returns `None` if the plan has no actions.
    pub(crate) async fn start(&self, plan: &Plan, by: &str) -> anyhow::Result<Option<Execution>> {
        let mut actions = Actions::default();
        for item in &plan.document.plan.items {
            item.decision.iter().for_each(|decision| actions.add(item, decision));
        }
        let Some(checked) = self.check(&plan.document, &plan.name, &actions).await? else { return Ok(None) };
        checked.start(by, &Approval::default()).await.map(Some)
    }
}
