//! Shows the scans of `plan` and of a dry run.

mod findings;
mod totals;

use std::sync::Arc;

use anyhow::Context as _;
use tokio_util::sync::CancellationToken;
use trimtab_events::{PlanItem, ScanRef, Scope};
use trimtab_runtime::clock::Clock;
use trimtab_runtime::journal::Journal;
use trimtab_scanner::plan::{Planner, Spool};
use trimtab_state::internal::wakes::Wakes;
use trimtab_targets::Inventory;
use uuid::Uuid;

pub(super) use self::findings::Findings;
pub(super) use self::totals::{TargetRow, Total, print_target_heading, print_totals};
use super::progress::PlanProgress;
use super::table::Groups;
use crate::config::ProcessConfig;
use crate::error::unless_stopped;
use crate::process::Process;
use crate::wiring::{self, ConnectedTarget, StoreAccess};

/// What a dry run of these live targets did to them.
pub(super) fn describe_changes(configs: &[ProcessConfig]) -> &'static str {
    let consents = |config: &ProcessConfig| config.rules.iter().any(|rule| rule.allow_namespace_load);
    match configs.iter().any(|config| config.wakes_namespaces() && consents(config)) {
        true => "No action ran, but brokers may have applied their policies where allow_namespace_load is set.",
        false if configs.iter().any(ProcessConfig::wakes_namespaces) => {
            "No user topic was changed, but asking brokers can split one bundle per namespace; see docs/pulsar.md."
        }
        false => "Nothing was changed.",
    }
}
