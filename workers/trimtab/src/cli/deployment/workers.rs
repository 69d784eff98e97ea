//! The scanner, decider, executor and audit worker of every target in one process, for `run --apply` and the demo.

use std::sync::Arc;

use tracing::info;
use trimtab_bus::Role;
use trimtab_runtime::journal::Journal;
use trimtab_runtime::sign::{Signer, Trusted};

use super::{Deployment, ProcessKind, ProcessStatus, Started};
use crate::process::Process;
use crate::wiring::{self, ConnectedTarget};

/// What the workers of all targets share.
#[derive(Clone)]
pub(crate) struct LocalWorkers {
    pub(crate) journal: Arc<Journal>,
    decider: Signer,
    executor: Signer,
    trusted_deciders: Trusted,
}

impl LocalWorkers {
    /// Opens the audit log, creates the keys and starts the audit workers, none of which needs a target to be up.
    pub(crate) async fn prepare(deployment: &Deployment) -> anyhow::Result<LocalWorkers> {
        let root = &deployment.root;
        for role in [Role::Scanner, Role::Decider, Role::Executor] {
            deployment.join_bus(role).await?;
        }
        let journal = wiring::open_audit_log(&root.config, "executor", root.clock.clone())?;
        let (decider, executor) = (Signer::ephemeral(), Signer::ephemeral());
        let trust = |own: &Signer, more: &[String]| Trusted::new(more.iter().cloned().chain([own.public_key()]));
        let trusted_deciders = trust(&decider, &root.config.keys.trusted_deciders)?;
        let trusted_executors = trust(&executor, &root.config.keys.trusted_executors)?;
        for target in deployment.targets.iter().filter(|_| root.config.nats.url.is_none()) {
            if let Some(scan) = root.scans.abandon(target.name()).await? {
                info!(%scan, "the previous process exited during a scan; every action that it executed is in the audit log");
            }
        }
        deployment.start_audit_workers(&journal, &trusted_executors)?;
        Ok(LocalWorkers { journal, decider, executor, trusted_deciders })
    }

    pub(crate) fn status(&self) -> ProcessStatus {
        let signing_keys = vec![self.decider.public_key(), self.executor.public_key()];
        ProcessStatus { journal: Some(self.journal.clone()), signing_keys, ..ProcessKind::Run.status() }
    }

    /// Connects to a target and starts its workers.
    pub(crate) async fn connect(self, mut process: Process) -> anyhow::Result<Started> {
        let live = process.connect(Some(self.journal.clone()), true).await?;
        process.lease_quotas(&live, ProcessKind::Run.name(), true).await?;
        self.start(process, live).await
    }

    /// Starts the workers of a connected target.
    pub(crate) async fn start(self, process: Process, live: ConnectedTarget) -> anyhow::Result<Started> {
        // First, because it is the last step that needs the target to be up.
        let executor = process.start_executor(&live, self.journal, self.trusted_deciders, self.executor).await?;
        process.start_scanner(&live)?;
        process.start_decider(self.decider)?;
        let follow = process.start_follower(&live);
        Ok(Started { process, live: Some(live), follow, executor: Some(executor) })
    }
}
