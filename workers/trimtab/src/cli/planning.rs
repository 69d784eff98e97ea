//! Shows the scans of `plan` and of a dry run.

mod findings;
mod totals;

pub(super) use self::findings::Findings;
pub(super) use self::totals::{TargetRow, Total, print_target_heading, print_totals};
use crate::config::ProcessConfig;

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
