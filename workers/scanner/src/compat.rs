//! Deprecated names of release 0.1.0.

use trimtab_events::{Scope, Trigger};
use trimtab_runtime::worker::Failure;
use trimtab_state::scans::Gate;
use uuid::Uuid;

use crate::once::{RunResult, RunStatus, SingleRun};
use crate::plan::PlanSummary;
use crate::triggers::parse_scopes;

/// The former name of [`SingleRun`].
#[deprecated(note = "renamed to `SingleRun`")]
pub type Once = SingleRun;

/// The former name of [`RunResult`].
#[deprecated(note = "renamed to `RunResult`")]
pub type Ran = RunResult;

/// The former name of [`RunStatus`].
#[deprecated(note = "renamed to `RunStatus`")]
pub type Judgement = RunStatus;

/// The former name of [`PlanSummary`].
#[deprecated(note = "renamed to `PlanSummary`")]
pub type Planned = PlanSummary;

/// The former name of [`parse_scopes`].
#[deprecated(note = "renamed to `parse_scopes`")]
pub fn scopes_of(body: &[u8]) -> Result<(Vec<Scope>, Trigger), Failure> {
    parse_scopes(body)
}

impl RunResult {
    /// The former name of [`RunResult::status`].
    #[deprecated(note = "renamed to `status`")]
    pub fn judgement(&self) -> RunStatus {
        self.status()
    }
}

impl SingleRun {
    /// The former name of [`SingleRun::wait_for_end`].
    #[deprecated(note = "renamed to `wait_for_end`")]
    pub async fn ended(&self, scan: Uuid) -> Result<Option<Gate>, Failure> {
        self.wait_for_end(scan).await
    }
}
