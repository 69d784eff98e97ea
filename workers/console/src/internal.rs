//! Items for the `trimtab` program. They are unsupported and can change in any release.

use std::sync::Arc;

use trimtab_runtime::internal::systems::Profile;
use trimtab_runtime::worker::Failure;

pub use crate::group::MemberTarget;
pub use crate::planner::PlanOrigin;
use crate::{Console, ConsoleGroup, ConsoleParts};

/// [`Console::start_for`] or, with a `cluster`, [`Console::start_filtered`].
pub fn start(
    system: &'static Profile,
    cluster: Option<&str>,
    parts: ConsoleParts,
    origin: Arc<dyn PlanOrigin>,
) -> Result<Arc<Console>, Failure> {
    Console::start_alone(system, parts, cluster, Some(origin))
}

/// [`ConsoleGroup::join`].
pub fn join(group: &ConsoleGroup, parts: ConsoleParts, origin: Arc<dyn PlanOrigin>) -> Result<Arc<Console>, Failure> {
    group.join_with(parts, Some(origin))
}

/// [`ConsoleGroup::start`], with `targets` in place of those in `parts`.
pub fn start_group(targets: Vec<MemberTarget>, parts: crate::GroupParts) -> Result<Arc<ConsoleGroup>, Failure> {
    ConsoleGroup::start_with(targets, parts)
}
