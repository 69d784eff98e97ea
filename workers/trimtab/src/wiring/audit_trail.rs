//! Connects the audit logs of a process to the audit worker, and names the process's user.

use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

use trimtab_runtime::internal::audit::Forwarding;
use trimtab_runtime::journal::Journal;
use trimtab_runtime::worker::source;

use super::{host_name, open_audit_log};
use crate::process::Process;

impl Process {
    /// Opens the audit log `name`, and applies [`Process::forward_records`].
    pub(crate) fn open_forwarded_log(&self, name: &str) -> anyhow::Result<Arc<Journal>> {
        let journal = open_audit_log(&self.config, name, self.clock.clone())?;
        self.forward_records(&journal, name);
        Ok(journal)
    }

    /// Makes `journal` publish its approvals, protections and undos, if there is a shared bus. Not for the log of an
    /// audit worker, which would get them twice.
    pub(crate) fn forward_records(&self, journal: &Journal, name: &str) {
        let Some(sink) = self.backends.records.clone().filter(|_| self.config.has_shared_store()) else { return };
        let (source, target) = (source(name, &self.instance), self.config.target().to_owned());
        Forwarding { sink, source, target, clock: self.clock.clone() }.attach(journal);
    }
}

/// `USER@HOST`, for a command that has no `--by`.
pub(crate) fn user_name() -> String {
    let variable = |name| std::env::var(name).ok().filter(|user| !user.is_empty());
    let uid = || Some(format!("uid {}", std::fs::metadata("/proc/self").ok()?.uid()));
    let user = ["SUDO_USER", "USER", "LOGNAME"].into_iter().find_map(variable).or_else(uid);
    format!("{}@{}", user.as_deref().unwrap_or("unknown"), host_name())
}
