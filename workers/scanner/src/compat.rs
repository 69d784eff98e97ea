//! Released items that trimtab has renamed or no longer uses.

use trimtab_events::{Scope, Trigger};
use trimtab_policy::Policy;
use trimtab_runtime::worker::Failure;
use trimtab_state::internal::wakes::Wakes;
use trimtab_state::scans::Gate;
use trimtab_target_api::Inventory;
use trimtab_target_api::ledger_table::LedgerTable;
use uuid::Uuid;

use crate::ledger_causes::record_ledger_causes_with;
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

/// Records the topic and the cause of each ledger in `table` that a topic lists. Fails if namespaces cannot be listed.
pub async fn record_ledger_causes(
    inventory: &dyn Inventory,
    policy: &Policy,
    target: &str,
    now_ms: i64,
    table: &mut LedgerTable,
) -> Result<(), Failure> {
    record_ledger_causes_with(inventory, Wakes::of_scan(None), policy, target, now_ms, table).await
}
