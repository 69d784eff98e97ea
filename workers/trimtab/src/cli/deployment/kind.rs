//! The commands that run a deployment.

use trimtab_bus::Role;

use super::ProcessStatus;

/// What a process runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProcessKind {
    /// All workers.
    Run,
    Console,
    Worker(Role),
}

impl ProcessKind {
    /// The name in logs, metrics and the micro service.
    pub(crate) fn name(self) -> &'static str {
        match self {
            ProcessKind::Run => "run",
            ProcessKind::Console => "console",
            ProcessKind::Worker(role) => role.name(),
        }
    }

    /// The status of such a process, without its audit log and keys.
    pub(crate) fn status(self) -> ProcessStatus {
        use ProcessKind::{Console, Run, Worker};
        ProcessStatus {
            kind: self,
            queue: if let Worker(role) = self { role } else { Role::Audit },
            store: self != Worker(Role::Decider),
            connects: matches!(self, Run | Console | Worker(Role::Scanner | Role::Executor)),
            scans: matches!(self, Run | Worker(Role::Scanner)),
            journal: None,
            signing_keys: Vec::new(),
        }
    }
}
