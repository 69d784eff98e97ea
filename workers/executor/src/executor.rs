//! The executor's dependencies and shared state.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use tokio_util::sync::CancellationToken;
use trimtab_events::Decision;
use trimtab_policy::{Context, Policy};
use trimtab_runtime::clock::Clock;
use trimtab_runtime::journal::{Journal, JournalError};
use trimtab_runtime::sign::{Signer, Trusted};
use trimtab_runtime::worker::source;
use trimtab_state::activity::Activity;
use trimtab_state::caps::Caps;
use trimtab_state::internal::scans::Approvals;
use trimtab_state::scans::Scans;
use trimtab_target_api::{Act, Inventory, Mode};

use crate::intake::Intake;
use crate::intents::Intents;
use crate::namespaces::Namespaces;
use crate::stop::TargetStop;
use crate::turns::Turns;

/// The dependencies and settings of an [`Executor`].
pub struct ExecutorParts {
    /// Name of the target.
    pub target: String,
    /// Reads the target's metadata before and after each action.
    pub inventory: Arc<dyn Inventory>,
    /// Executes actions on the target.
    pub act: Arc<dyn Act>,
    /// The rules that each decision is revalidated against.
    pub policy: Policy,
    /// The safety limits for one scan.
    pub caps: Caps,
    /// Whether actions are executed, or this is a dry run.
    pub mode: Mode,
    /// The gates and budgets of scans.
    pub scans: Scans,
    /// Subscriber history, marks and protections.
    pub activity: Activity,
    /// The audit log.
    pub journal: Arc<Journal>,
    /// The keys whose decisions are accepted.
    pub trusted: Trusted,
    /// Signs outcomes.
    pub signer: Signer,
    /// The clock.
    pub clock: Clock,
    /// Name of this process.
    pub instance: String,
}

/// The worker that revalidates and executes decisions.
pub struct Executor {
    pub(crate) parts: ExecutorParts,
    pub(crate) source: String,
    /// The identity of the cluster, if known.
    pub(crate) cluster: Option<String>,
    /// Empty unless it says more than the identity.
    pub(crate) fingerprint: Vec<String>,
    pub(crate) intake: parking_lot::Mutex<Intake>,
    pub(crate) approvals: Approvals,
    pub(crate) turns: Turns,
    pub(crate) intents: Intents,
    pub(crate) namespaces: Arc<Namespaces>,
    pub(crate) target_stop: TargetStop,
    /// The last write to the audit log failed, so the executor pauses before it takes the next decision.
    pub(crate) audit_log_failed: AtomicBool,
    /// Cancels the actions that have changed nothing.
    pub(crate) stop: CancellationToken,
}

impl Executor {
    /// Creates an executor. Reads the audit log for actions that a crash left without an outcome; call
    /// [`Executor::close_open_intents`] to verify them.
    ///
    /// # Errors
    /// When the audit log cannot be read.
    pub fn new(parts: ExecutorParts) -> Result<Executor, JournalError> {
        Executor::for_cluster(parts, None)
    }

    /// Like [`Executor::new`], but records the cluster's identity with each intent, and ignores the open intents of
    /// other clusters.
    pub fn for_cluster(mut parts: ExecutorParts, cluster: Option<String>) -> Result<Executor, JournalError> {
        parts.policy = parts.policy.with_aliases(parts.inventory.aliases());
        let intents = Intents::load(parts.journal.clone(), &parts.target, cluster.as_deref())?;
        let source = source("executor", &parts.instance);
        Ok(Executor {
            namespaces: Namespaces::new(parts.act.clone(), &parts.activity),
            target_stop: TargetStop::new(parts.scans.clone(), parts.target.clone()),
            source,
            cluster,
            fingerprint: Vec::new(),
            intake: Default::default(),
            approvals: Approvals::new(parts.scans.clone()),
            turns: Turns::default(),
            parts,
            intents,
            audit_log_failed: AtomicBool::new(false),
            stop: CancellationToken::new(),
        })
    }

    pub(crate) fn now_ms(&self) -> i64 {
        self.parts.clock.now_ms()
    }

    pub(crate) fn context(&self, decision: &Decision) -> Context<'_> {
        Context { scan: decision.scan, target: &self.parts.target, now_ms: self.now_ms() }
    }
}
