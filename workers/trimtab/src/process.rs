//! A process: its bus, its store and the workers that it runs. Every command builds them through [`Process`].

mod other_stores;
mod protections;
mod quota;
mod shutdown;
mod workers;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;
use trimtab_bus::Bus;
use trimtab_executor::internal::Namespaces;
use trimtab_runtime::clock::Clock;
use trimtab_runtime::internal::systems::BOOKKEEPER;
use trimtab_runtime::journal::Journal;
use trimtab_runtime::metrics::Metrics;
use trimtab_runtime::worker::Publisher;
use trimtab_scanner::once::SingleRun;
use trimtab_scanner::plan::Planner;
use trimtab_scanner::triggers::Triggers;
use trimtab_state::activity::Activity;
use trimtab_state::cluster;
use trimtab_state::disks::Disks;
use trimtab_state::internal::Guard;
use trimtab_state::protections::ProtectionService;
use trimtab_state::quota::Quota;
use trimtab_state::scans::Scans;
use trimtab_targets::Inventory;
use uuid::Uuid;

use self::protections::SingleScan;
pub(crate) use self::protections::{guarded_target, open_guard};
use crate::config::ProcessConfig;
use crate::wiring::{self, Backends, ConnectedTarget, StoreAccess};

/// The resources and tasks of one process, as one target uses them. Copies share the tasks and are stopped together.
#[derive(Clone)]
pub(crate) struct Process {
    pub(crate) config: ProcessConfig,
    pub(crate) instance: String,
    pub(crate) clock: Clock,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) backends: Backends,
    pub(crate) scans: Scans,
    /// Every read of the protections goes through it.
    pub(crate) guard: Arc<Guard>,
    pub(crate) stop: CancellationToken,
    pub(crate) tasks: TaskTracker,
    /// Those of `tasks` that execute decisions from the bus.
    executors: TaskTracker,
    /// Cancelled when the work in flight has finished. Status reporting continues until then.
    pub(crate) ended: CancellationToken,
    /// The status tasks, which run until `ended`.
    pub(crate) status_tasks: TaskTracker,
    /// The bus of each target, to be closed at shutdown.
    target_buses: Arc<Mutex<Vec<Arc<dyn Bus>>>>,
    /// What the scans and actions of each target wake, to be released at shutdown.
    namespaces: Arc<Mutex<Vec<shutdown::Woken>>>,
    quotas: Vec<Arc<Quota>>,
    /// Tells this holder of quotas from all others.
    member: String,
    /// The tasks that renew `quotas`, and the token that stops them.
    quota_tasks: TaskTracker,
    stop_quotas: CancellationToken,
    /// The process exits when its queue has been empty for this long.
    pub(crate) exit_when_idle: Option<Duration>,
    /// The exclusions of the command or plan, which also bind the executor.
    pub(crate) exclusions: Vec<String>,
    /// Set by [`Process::select_cluster`].
    pub(crate) fingerprint: Vec<String>,
    /// The cluster's number among those that had this target name. Set with the fingerprint.
    pub(crate) cluster_number: usize,
}

impl Process {
    pub(crate) async fn open(config: ProcessConfig, instance: String) -> anyhow::Result<Process> {
        let backends = wiring::open_backends(&config, &instance).await?;
        Ok(Process::new(config, instance, backends, StoreAccess::Exclusive))
    }

    /// A process that uses the configured store and publishes no events.
    pub(crate) async fn open_store(config: ProcessConfig, access: StoreAccess) -> anyhow::Result<Process> {
        let instance = wiring::instance_name();
        let backends = wiring::open_store_only(&config, &instance, access).await?;
        // Calls of the API can run concurrently in one process.
        let member = format!("{instance}.{}", Uuid::now_v7().simple());
        Ok(Process { member, ..Process::new(config, instance, backends, access) })
    }

    fn new(config: ProcessConfig, instance: String, backends: Backends, access: StoreAccess) -> Process {
        let scans = Scans::new(backends.store.clone());
        Process {
            guard: open_guard(&config, backends.store.clone(), access),
            member: instance.clone(),
            config,
            instance,
            clock: Clock::system(),
            metrics: Arc::new(Metrics::new()),
            backends,
            scans,
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
            executors: TaskTracker::new(),
            ended: CancellationToken::new(),
            status_tasks: TaskTracker::new(),
            target_buses: Arc::default(),
            namespaces: Arc::default(),
            quotas: Vec::new(),
            quota_tasks: TaskTracker::new(),
            stop_quotas: CancellationToken::new(),
            exit_when_idle: None,
            exclusions: Vec::new(),
            fingerprint: Vec::new(),
            cluster_number: 0,
        }
    }

    /// This process for one target: the same store and tasks, with the target's own queues and gauges.
    pub(crate) fn for_target(&self, config: ProcessConfig) -> Process {
        let backends = self.backends.for_target(&config);
        self.target_buses.lock().push(backends.bus.clone());
        Process {
            guard: self.guard.for_target(guarded_target(&config)),
            metrics: Arc::new(Metrics::for_target(config.section_name())),
            config,
            backends,
            ..self.clone()
        }
    }

    /// A copy whose quotas are released when the guard is dropped.
    pub(crate) fn with_own_quotas(&self) -> (Process, DropGuard) {
        let stop_quotas = self.stop_quotas.child_token();
        (Process { stop_quotas: stop_quotas.clone(), ..self.clone() }, stop_quotas.drop_guard())
    }

    pub(crate) fn triggers(&self) -> Triggers {
        Triggers::new(self.backends.bus.clone(), self.config.target(), self.clock.clone(), &self.instance)
            .with_scope_check(wiring::scope_check(&self.config))
            .audited(wiring::user_name())
    }

    pub(crate) fn activity(&self) -> Activity {
        self.guard.activity(self.backends.store.clone())
    }

    /// Changes the protections of this target's cluster, and logs each change in `journal`.
    pub(crate) fn protections(&self, journal: Arc<Journal>) -> ProtectionService {
        let others = self.config.other_targets().iter().map(|other| other.name.clone());
        ProtectionService::new(self.activity(), journal).beside(others.collect())
    }

    /// The disk reports of bookies, if the process uses NATS. Reading them reserves no space for a missing bucket.
    pub(crate) fn disks(&self) -> Option<Disks> {
        #[cfg(feature = "nats")]
        if let Some(nats) = &self.backends.nats {
            return Some(Disks::new(Arc::new(nats.store().without_creating_buckets())));
        }
        None
    }

    /// Builds a planner for the configured target. With `remember`, its scans are added to the history; set it only if
    /// no scanner records observations.
    pub(crate) fn planner(&self, inventory: Arc<dyn Inventory>, remember: bool) -> anyhow::Result<Planner> {
        let (config, policy) = (&self.config, self.config.policy()?);
        let orphans = config.system == BOOKKEEPER;
        Ok(Planner {
            inventory,
            policy,
            target: config.target().to_owned(),
            cluster: config.cluster().to_owned(),
            orphans,
            store: Some(self.store_for_scans()),
            remember,
            valid: config.decision_valid,
        })
    }

    pub(crate) fn single_scan(&self) -> SingleScan {
        let inner = SingleRun {
            bus: self.backends.bus.clone(),
            scans: self.scans.clone(),
            triggers: self.triggers(),
            stop: self.stop.clone(),
        };
        SingleScan { inner, guard: self.guard.clone() }
    }

    pub(crate) fn publisher(&self) -> Publisher {
        Publisher::new(self.backends.bus.clone())
    }

    /// Connects to the target and selects its history. `journal` is as for [`wiring::connect_target`].
    pub(crate) async fn connect(
        &mut self,
        journal: Option<Arc<Journal>>,
        register: bool,
    ) -> anyhow::Result<ConnectedTarget> {
        let live = wiring::connect_target(&self.config, journal).await?;
        self.select_cluster(live.inventory.as_ref(), register).await?;
        if self.config.wakes_namespaces() {
            self.release_at_shutdown(Namespaces::new(live.act.clone(), &self.activity()));
        }
        Ok(live)
    }

    /// Selects the history of the cluster behind `inventory`. Call it once, before any worker starts. A process that
    /// writes history or marks must `register` the cluster.
    pub(crate) async fn select_cluster(&mut self, inventory: &dyn Inventory, register: bool) -> anyhow::Result<()> {
        let fingerprint = cluster::read_fingerprint(inventory).await?;
        self.guard.recognise(inventory, &fingerprint).await?;
        let store = self.backends.store.clone();
        (self.backends.store, self.cluster_number) =
            cluster::select_cluster(store, self.config.cluster(), inventory, &fingerprint, register).await?;
        self.scans = Scans::new(self.backends.store.clone());
        self.fingerprint = fingerprint;
        Ok(())
    }
}
