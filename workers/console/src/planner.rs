//! Creates plans as `trimtab plan` does: at startup, at an interval and on request.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use schemars::JsonSchema;
use serde::Serialize;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use trimtab_events::{PlanNotes, ScanRef, Scope};
use trimtab_state::cluster::read_fingerprint;
use trimtab_target_api::internal::is_recorded_cluster;
use trimtab_target_api::{Class, Inventory};
use uuid::Uuid;

use super::exclusion_store::{Choice, Exclusions};
use super::files::io_failure;
use super::plan_index::{PlanIndex, SelectedItems, Selection};
use super::plan_store::PlanStore;
use trimtab_runtime::clock::Clock;
use trimtab_runtime::worker::Failure;
use trimtab_scanner::plan::{Planner, Spool};

/// What `trimtab apply` needs to know about the process that saved a plan.
pub trait PlanOrigin: Send + Sync {
    /// Records the store of the protections, and the cluster's fingerprint if its identity is not unique.
    fn record(&self, notes: &mut PlanNotes, fingerprint: &[String]) -> std::io::Result<()>;

    /// The shell command that executes a plan file.
    fn apply_command(&self, file: &Path) -> Option<String>;

    /// The name of the target's section in the configuration, if it has one.
    fn section_name(&self) -> Option<&str>;

    /// Whether this process must stop before that command can run.
    fn blocks_apply(&self) -> bool;
}

/// The progress of planning.
#[derive(Debug, Clone, Default, Serialize, JsonSchema)]
#[schemars(rename = "LookingView")]
pub(crate) struct PlanningState {
    /// Whether this console creates plans.
    #[serde(rename = "can_look")]
    pub(crate) can_plan: bool,
    /// When the current planning run started, in milliseconds since the Unix epoch; absent if none is running.
    pub(crate) since_ms: Option<i64>,
    /// The number of items that the run has found so far.
    pub(crate) items: u64,
    /// The error of the last run, if it failed.
    pub(crate) failed: Option<String>,
}

/// Runs the planner in the background and holds the latest plan.
pub(super) struct PlanRunner {
    planner: Option<Planner>,
    scope: Scope,
    /// Overrides the time from which ages are measured, for example with the time of a snapshot.
    now_ms: Option<i64>,
    /// Locked while the selection or the latest plan changes, so that a new plan misses no exclusion.
    store: Mutex<PlanStore>,
    pub(super) origin: Option<Arc<dyn PlanOrigin>>,
    clock: Clock,
    latest: RwLock<Option<Arc<PlanIndex>>>,
    state: Mutex<PlanningState>,
    items: AtomicU64,
    requested: Notify,
    /// Cancelled when the first planning run has ended, with a plan or with an error.
    pub(super) first_run: CancellationToken,
}

/// The latest plan and its selection at one moment.
pub(super) struct Review {
    pub(super) index: Arc<PlanIndex>,
    pub(super) selection: Selection,
    pub(super) items: SelectedItems,
    /// The exclusions of resources that have no action in this plan.
    pub(super) other_exclusions: Exclusions,
    /// The plan file with exactly this selection.
    pub(super) file: Result<PathBuf, Failure>,
}

impl PlanRunner {
    /// Without a planner, the runner creates no plans.
    pub(super) fn new(
        planner: Option<Planner>,
        scope: Scope,
        now_ms: Option<i64>,
        store: PlanStore,
        origin: Option<Arc<dyn PlanOrigin>>,
        clock: Clock,
    ) -> PlanRunner {
        let (state, latest, items, requested, first_run) = Default::default();
        let store = Mutex::new(store);
        PlanRunner { planner, scope, now_ms, store, origin, clock, latest, state, items, requested, first_run }
    }

    /// Changes the selection of the latest plan and of all later ones. Blocks.
    pub(super) fn choose(&self, choices: Vec<Choice>, user: &str) -> Result<(), Failure> {
        let store = self.store.lock();
        let exclusions = store.choose(choices, user)?;
        self.latest().map_or(Ok(()), |index| index.exclude(&exclusions))
    }

    /// Reads the selection, with up to `most` items of each group, and saves its file. Blocks.
    pub(super) fn review(&self, most: usize) -> Result<Option<Review>, Failure> {
        let store = self.store.lock();
        let Some(index) = self.latest() else { return Ok(None) };
        let (selection, items) = index.selection_with_items(most)?;
        let other_exclusions = index.without_action(store.exclusions.current()?)?;
        Ok(Some(Review { file: store.save(&index, &selection), index, selection, items, other_exclusions }))
    }

    pub(super) fn inventory(&self) -> Option<&dyn Inventory> {
        self.planner.as_ref().map(|planner| planner.inventory.as_ref())
    }

    /// The latest plan.
    pub(super) fn latest(&self) -> Option<Arc<PlanIndex>> {
        self.latest.read().clone()
    }

    pub(super) fn state(&self) -> PlanningState {
        let state = self.state.lock().clone();
        PlanningState { can_plan: self.can_plan(), items: self.items.load(Ordering::Relaxed), ..state }
    }

    pub(super) fn can_plan(&self) -> bool {
        self.planner.is_some()
    }

    /// The identity of the connected cluster, unless that is the recorded one.
    ///
    /// # Errors
    /// When the target cannot be read.
    pub(super) async fn other_cluster(
        &self,
        recorded: &str,
        fingerprint: &[String],
    ) -> Result<Option<String>, Failure> {
        let Some(planner) = &self.planner else { return Ok(None) };
        let identity = planner.inventory.identity().await?;
        let is_same = is_recorded_cluster(planner.inventory.as_ref(), &identity, recorded, fingerprint).await?;
        Ok((!is_same).then_some(identity))
    }

    /// Requests a new plan. The request is ignored while planning is in progress.
    pub(super) fn request_plan(&self) {
        if self.state().since_ms.is_none() && self.planner.is_some() {
            self.requested.notify_one();
        }
    }

    /// Creates a plan at startup, at each interval and on request, until `stop` is cancelled.
    pub(super) async fn run(self: Arc<Self>, every: Option<Duration>, stop: CancellationToken) {
        if self.planner.is_none() {
            return;
        }
        loop {
            self.state.lock().since_ms = Some(self.clock.now_ms());
            let (runner, stopped, handle) = (self.clone(), stop.clone(), tokio::runtime::Handle::current());
            // Planning writes to disk as it goes, so it needs a blocking thread.
            let create_plan = tokio::task::spawn_blocking(move || {
                handle.block_on(stopped.run_until_cancelled(runner.create_plan())).unwrap_or(Ok(()))
            });
            let result = create_plan.await.unwrap_or_else(|e| Err(Failure::new(Class::Bug, e)));
            if let Err(e) = &result {
                warn!(error = %e, "the console cannot create a plan");
            }
            let failed = result.err().map(|e| e.to_string());
            *self.state.lock() = PlanningState { failed, ..PlanningState::default() };
            self.first_run.cancel();
            let next = async {
                match every {
                    Some(every) => tokio::time::sleep(every).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = self.requested.notified() => {}
                () = next => {}
            }
        }
    }

    /// Creates and indexes one plan.
    ///
    /// # Errors
    /// When the target cannot be read or the plan cannot be written.
    pub(super) async fn create_plan(&self) -> Result<(), Failure> {
        let Some(planner) = &self.planner else { return Ok(()) };
        let scan = ScanRef { id: Uuid::now_v7(), fence: 0 };
        let now_ms = self.now_ms.unwrap_or_else(|| self.clock.now_ms());
        let identity = planner.inventory.identity().await?;
        let fingerprint = read_fingerprint(planner.inventory.as_ref()).await?;
        let mut spool = Spool::new()?;
        self.items.store(0, Ordering::Relaxed);
        let mut each = |item| {
            spool.push(&item);
            self.items.fetch_add(1, Ordering::Relaxed);
        };
        let (planned, mut notes, backlogs) =
            planner.plan_with_notes(scan, &self.scope, now_ms, false, &mut each).await?;
        notes.warnings.iter().for_each(|warning| warn!("{warning}"));
        let path = self.store.lock().index_path(scan.id);
        self.origin.iter().try_for_each(|origin| origin.record(&mut notes, &fingerprint)).map_err(io_failure(&path))?;
        let head = planner.head(identity, self.scope.clone(), now_ms, &planned);
        let mut index = PlanIndex::build(&path, head, scan, spool.lines().map_err(io_failure(&path))?)?;
        (index.notes, index.backlogs) = (notes, backlogs);
        let exclusions = self.store.lock().exclusions.clone();
        let exclusions = exclusions.recognise(planner.inventory.as_ref(), &fingerprint).await?;
        let mut store = self.store.lock();
        store.exclusions = exclusions;
        index.exclude(&store.exclusions.current()?)?;
        store.save(&index, &index.selection()?)?;
        info!(plan = %scan.id, items = self.items.load(Ordering::Relaxed), "the console created a plan");
        *self.latest.write() = Some(Arc::new(index));
        Ok(())
    }
}
