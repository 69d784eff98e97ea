//! Connects a process to the guard of its protections.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::time::Instant;
use trimtab_bus::Store;
use trimtab_events::Scope;
use trimtab_runtime::worker::{Failure, Worker};
use trimtab_scanner::once::{RunResult, SingleRun};
use trimtab_state::internal::{Blocked, Guard, GuardedTarget, NameCheck, RememberedStore, check_name};
use trimtab_target_api::internal::response_timeout;

use super::Process;
use crate::config::ProcessConfig;
use crate::error::describe_error;
use crate::http::Check;
use crate::wiring::{self, StoreAccess};

/// How long a single run waits for protections that cannot be read. Long enough for a restart of the store.
const UNREADABLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The guard of the configured target on `store`.
pub(crate) fn open_guard(config: &ProcessConfig, store: Arc<dyn Store>, access: StoreAccess) -> Arc<Guard> {
    // The location of an embedded store omits the path, so that a state directory can be moved.
    let url = config.nats.url.as_deref().map(wiring::without_credentials).unwrap_or_default();
    let location = format!("{url} {}", config.nats.domain.as_deref().unwrap_or_default());
    let description = wiring::describe_store(config).unwrap_or_else(|_| "the store".to_owned());
    let creates = access != StoreAccess::ReadOnly;
    Guard::new(
        RememberedStore::new(store, &location, description, config.state_dir().ok(), creates),
        guarded_target(config),
    )
}

pub(crate) fn guarded_target(config: &ProcessConfig) -> GuardedTarget {
    let others = config.other_targets().iter().map(|other| other.name.clone()).collect();
    GuardedTarget {
        name: config.cluster().to_owned(),
        system: config.system,
        addresses: config.cluster_addresses(),
        others,
    }
}

impl Process {
    pub(super) fn store_for_scans(&self) -> Arc<dyn Store> {
        self.guard.store_for_scans(self.backends.store.clone(), self.config.wakes_namespaces())
    }

    /// Pauses `worker` while the guard blocks. Needs [`Process::watch_protections`].
    pub(super) fn guarded(&self, worker: Arc<dyn Worker>) -> Arc<dyn Worker> {
        self.guard.wrap_worker(worker)
    }

    /// Runs [`Guard::watch`] until the process stops.
    pub(super) fn watch_protections(&self, is_executor: bool) {
        let (guard, stop) = (self.guard.clone(), self.stop.clone());
        self.status_tasks.spawn(async move { stop.run_until_cancelled(guard.watch(is_executor)).await }.boxed());
    }

    /// The readiness check `protections`.
    pub(crate) fn protections_check(&self) -> Check {
        let guard = self.guard.clone();
        Check::new("protections", move || {
            let (guard, reader) = (guard.clone(), guard.clone());
            async move {
                // Reading many protections can take longer than a probe may. The next probe then has the result.
                let read = tokio::spawn(async move { reader.check().await });
                let _ = tokio::time::timeout(response_timeout(Duration::from_secs(1)), read).await;
                Ok(guard.last_check()?)
            }
        })
    }

    /// Looks for the name of a new protection in the cluster. Uses its own connection, which loads no user topic.
    pub(crate) async fn check_protected_name(&self, subject: &str) -> NameCheck {
        let mut config = self.config.clone();
        config.pulsar.ask_brokers = false;
        config.system = config.system.cluster();
        let check = async {
            anyhow::ensure!(config.system.accepts_name(subject), "the name belongs to another system");
            anyhow::ensure!(
                config.is_configured(config.system),
                "no address is configured; give one with --config FILE"
            );
            let inventory = wiring::connect_target(&config, None).await?.inventory;
            // If this fails, the protection stays bound to the address, and the next executor adds the fingerprint.
            if let Ok(fingerprint) = inventory.fingerprint().await {
                let _ = self.guard.bind(&fingerprint).await;
            }
            Ok(check_name(inventory.as_ref(), subject).await)
        };
        let check = check.map(|result| result.unwrap_or_else(|e| NameCheck::NotChecked(describe_error(&e))));
        match NameCheck::within_time_limit(check).await {
            NameCheck::NotChecked(cause) => NameCheck::NotChecked(format!("target {}: {cause}", config.cluster())),
            result => result,
        }
    }
}

/// One scan with its actions. It fails where a worker would wait for an operator.
pub(crate) struct SingleScan {
    pub(crate) inner: SingleRun,
    pub(super) guard: Arc<Guard>,
}

impl SingleScan {
    pub(crate) async fn run(&self, scope: Scope) -> Result<RunResult, Failure> {
        self.guard.check().await?;
        tokio::select! {
            result = self.inner.run(scope) => result,
            blocked = self.blocked() => Err(blocked.into()),
        }
    }

    async fn blocked(&self) -> Blocked {
        let mut last_read = Instant::now();
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            match self.guard.last_check() {
                Ok(()) => last_read = Instant::now(),
                Err(Blocked::Unreadable(_)) if last_read.elapsed() < UNREADABLE_TIMEOUT => {}
                Err(blocked) => return blocked,
            }
        }
    }
}
