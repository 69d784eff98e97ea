//! Finds what keeps confirmed actions from running.

use trimtab_state::internal::status::{Kind, Problem, diagnose, stopped_targets};

use crate::cli::status::{Patience, read_pipeline};
use crate::process::Process;
use crate::wiring;

/// Each obstacle with its remedy.
pub(super) async fn find_obstacles(process: &Process, target: &str) -> Vec<String> {
    let (config, targets) = (&process.config, [target.to_owned()]);
    let mut problems = stopped_targets(&process.scans, &targets).await;
    let mut others = Vec::new();
    if config.nats.url.is_some() {
        match wiring::open_for_reading(config).await {
            Ok(bus) => problems.extend(diagnose(&read_pipeline(&bus, Patience::Thorough).await, &targets.into())),
            Err(e) => problems.push(Problem::unknown("the state of the workers", e)),
        }
    } else if wiring::is_local_store_idle(config) {
        others.push("no process is running on this state directory; start `trimtab run --apply`".to_owned());
    }
    // Actions run without an audit worker.
    problems.retain(|problem| problem.role != Some("audit"));
    let (uncertain, certain): (Vec<_>, _) =
        problems.into_iter().partition(|problem| problem.kind.is_note() || problem.kind == Kind::Unknown);
    uncertain.into_iter().for_each(|problem| crate::terminal::warn(problem.message));
    certain.into_iter().map(|problem| problem.message).chain(others).collect()
}
