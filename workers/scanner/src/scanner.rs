//! The scanner's dependencies and shared state.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use trimtab_bus::Store;
use trimtab_events::{Body, Event, ScanRef};
use trimtab_policy::Policy;
use trimtab_runtime::clock::Clock;
use trimtab_runtime::metrics::Metrics;
use trimtab_runtime::telemetry;
use trimtab_runtime::worker::{Failure, source};
use trimtab_state::activity::{Activity, ScanHistory};
use trimtab_state::caps::Caps;
use trimtab_state::internal::scans::{Approvals, TargetScans};
use trimtab_state::scans::Scans;
use trimtab_target_api::Inventory;
use uuid::Uuid;

use crate::due::DueIndex;
use crate::waiting::Waiting;

/// How long publishing shards may wait for capacity in the scanners' queue.
pub(crate) const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

/// How many actions beyond `max_acts` one confirmation can approve. The executors' queue has room for them.
const LISTED_BEYOND_LIMIT: u64 = 5000;

/// The dependencies and settings of a [`Scanner`].
pub struct ScannerParts {
    /// Name of the target.
    pub target: String,
    /// The name under which protections are stored. Several targets may belong to one cluster.
    pub cluster: String,
    /// Reads the target's metadata.
    pub inventory: Arc<dyn Inventory>,
    /// The rules that select the candidates to publish.
    pub policy: Policy,
    /// The safety limits for one scan.
    pub caps: Caps,
    /// The interval between full scans, if changes are followed. The scanner then records which topics fall due until
    /// after the next full scan.
    pub follow: Option<Duration>,
    /// Holds leases, scan progress and history.
    pub store: Arc<dyn Store>,
    /// The clock.
    pub clock: Clock,
    /// Name of this process.
    pub instance: String,
    /// The metrics of this process.
    pub metrics: Arc<Metrics>,
}

/// The settings that the released [`ScannerParts`] has no field for.
#[derive(Default)]
pub struct ScanSettings {
    /// The number of the cluster among those that had this target name.
    pub cluster: usize,
    /// The interval between full scans.
    pub every: Option<Duration>,
    /// A scan follows each confirmation, so executors can discard the decisions of a stopped scan.
    pub rescans: bool,
}

impl ScanSettings {
    pub(crate) fn interval_ms(&self) -> Option<i64> {
        self.every.map(|every| trimtab_bus::internal::signed(every.as_millis()))
    }
}

/// Replaces the default settings.
pub fn with_settings(scanner: Scanner, settings: ScanSettings) -> Scanner {
    Scanner { settings, ..scanner }
}

/// The worker that coordinates scans and reads shards.
pub struct Scanner {
    pub(crate) parts: ScannerParts,
    pub(crate) scans: Scans,
    pub(crate) settings: ScanSettings,
    pub(crate) approvals: Approvals,
    pub(crate) waiting: Mutex<Waiting>,
    pub(crate) scan_ended: Notify,
    pub(crate) event_failed: Notify,
    pub(crate) due: DueIndex,
    source: String,
    /// The subscriber history and protections, cached for the current scan.
    pub(crate) history: tokio::sync::Mutex<Option<(ScanRef, Arc<ScanHistory>)>>,
    /// The current scan, and the inventory's operation count when it was last added to a report.
    pub(crate) operation_count: Mutex<(Uuid, u64)>,
}

impl Scanner {
    /// Creates a scanner.
    pub fn new(parts: ScannerParts) -> Scanner {
        let source = source("scanner", &parts.instance);
        let (operation_count, history) = (Mutex::new((Uuid::nil(), 0)), tokio::sync::Mutex::default());
        let due = DueIndex::new(parts.store.clone(), &parts.target);
        let scans = Scans::new(parts.store.clone());
        Scanner {
            settings: ScanSettings { every: parts.follow, ..ScanSettings::default() },
            approvals: Approvals::new(scans.clone()),
            waiting: Mutex::default(),
            scan_ended: Notify::new(),
            event_failed: Notify::new(),
            scans,
            due,
            source,
            history,
            operation_count,
            parts,
        }
    }

    pub(crate) fn of_target(&self) -> TargetScans<'_> {
        TargetScans { scans: &self.scans, target: &self.parts.target }
    }

    /// The most actions that a stopped scan lists.
    pub(crate) fn max_listed(&self) -> u64 {
        self.parts.caps.max_acts.saturating_add(LISTED_BEYOND_LIMIT)
    }

    pub(crate) fn now_ms(&self) -> i64 {
        self.parts.clock.now_ms()
    }

    /// An event of this scanner, in the current trace.
    pub(crate) fn new_event(&self, id: Uuid, body: impl Into<Body>) -> Result<Event, Failure> {
        let trace = telemetry::trace_of(&tracing::Span::current());
        Ok(Event::new(id.to_string(), &self.source, &self.parts.target, self.parts.clock.now(), trace, body)?)
    }

    /// The subscriber history and protections, loaded once for all shards of a scan.
    pub(crate) async fn load_history(&self, scan: ScanRef) -> Result<Arc<ScanHistory>, Failure> {
        let mut cached = self.history.lock().await;
        if let Some((of, history)) = &*cached
            && *of == scan
        {
            return Ok(history.clone());
        }
        let history = Activity::new(self.parts.store.clone(), &self.parts.cluster).begin().await?;
        let history = Arc::new(history);
        *cached = Some((scan, history.clone()));
        Ok(history)
    }
}
