//! Requests scans: for the timer, the command line, NATS and HTTP requests, alerts, and revisits that are due.

pub(crate) mod request;
pub(crate) mod trail;

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use trimtab_bus::Bus;
use trimtab_events::internal::cause::Cause;
use trimtab_events::internal::record::{PublishedRecord, Triggered};
use trimtab_events::{Event, ScanRequest, Scope, Trace, Trigger};
use trimtab_runtime::clock::{Clock, timestamp};
use trimtab_runtime::worker::{Failure, Publisher, source};
use trimtab_state::scans::Scans;
use trimtab_target_api::{Class, TargetError};
use uuid::Uuid;

pub use self::request::parse_scopes;
#[allow(deprecated, reason = "released name")]
pub use crate::compat::scopes_of;

/// Validates a scope with the names of one target.
pub type ScopeCheck = Arc<dyn Fn(&Scope) -> Result<(), TargetError> + Send + Sync>;

/// The longest name or glob in a requested scope. Scopes are copied into events, logs and the audit log.
const MAX_NAME_BYTES: usize = 4096;

fn check_lengths(scope: &Scope) -> Result<(), Failure> {
    let single = [&scope.tenant, &scope.namespace, &scope.topic].into_iter().flatten();
    let mut names = single.chain(&scope.topics).chain(&scope.include).chain(&scope.exclude);
    let Some(name) = names.find(|name| name.len() > MAX_NAME_BYTES) else { return Ok(()) };
    let (start, length) = (&name[..name.floor_char_boundary(40)], name.len());
    let why = format!("the name {start:?}… in the scope has {length} bytes; use at most {MAX_NAME_BYTES}");
    Err(Failure::new(Class::Invalid, why))
}

/// Those of `targets` that `scope` is valid for.
///
/// # Errors
/// When it is valid for none.
pub fn targets_for_scope<'a>(targets: &'a [Triggers], scope: &Scope) -> Result<Vec<&'a Triggers>, Failure> {
    check_lengths(scope)?;
    let (mut valid, mut causes) = (Vec::new(), Vec::new());
    for triggers in targets {
        match (triggers.check_scope)(scope) {
            Ok(()) => valid.push(triggers),
            Err(e) if targets.len() == 1 => return Err(e.into()),
            Err(e) => causes.push(format!("{}: {e}", triggers.target)),
        }
    }
    if valid.is_empty() {
        return Err(Failure::new(Class::Invalid, format!("the scope fits no target; {}", causes.join("; "))));
    }
    Ok(valid)
}

/// Requests a scan of each of `targets` that `scope` is valid for, and returns the ids.
///
/// # Errors
/// When the scope is valid for none, or a request could not be stored.
pub async fn scan_targets(targets: &[Triggers], scope: &Scope, trigger: Trigger) -> Result<Vec<Uuid>, Failure> {
    let scans = targets_for_scope(targets, scope)?.into_iter().map(|target| target.scan(scope.clone(), trigger));
    futures::future::try_join_all(scans).await
}

/// Requests scans of one target.
#[derive(Clone)]
pub struct Triggers {
    bus: Arc<dyn Bus>,
    target: String,
    clock: Clock,
    source: String,
    ids: Arc<dyn Fn() -> Uuid + Send + Sync>,
    check_scope: ScopeCheck,
    /// The user of this process. Set if requests are recorded in the audit log.
    audited_as: Option<String>,
}

impl Triggers {
    /// Creates triggers that publish their requests on `bus`.
    pub fn new(bus: Arc<dyn Bus>, target: &str, clock: Clock, instance: &str) -> Triggers {
        let (source, ids) = (source("trigger", instance), Arc::new(Uuid::now_v7));
        Triggers {
            bus,
            target: target.to_owned(),
            clock,
            source,
            ids,
            check_scope: Arc::new(trimtab_target_api::pulsar::scope::check_scope),
            audited_as: None,
        }
    }

    /// The name of the target.
    pub fn target(&self) -> &str {
        &self.target
    }

    /// Validates scopes with `check_scope` instead of as Pulsar's.
    pub fn with_scope_check(self, check_scope: ScopeCheck) -> Triggers {
        Triggers { check_scope, ..self }
    }

    /// Takes scan ids from `ids`, which must never repeat one.
    pub fn with_ids(self, ids: impl Fn() -> Uuid + Send + Sync + 'static) -> Triggers {
        Triggers { ids: Arc::new(ids), ..self }
    }

    /// Sends the cause of each request to the audit worker. `user` runs this process. Unsupported outside trimtab.
    #[doc(hidden)]
    pub fn audited(self, user: String) -> Triggers {
        Triggers { audited_as: Some(user), ..self }
    }

    /// Requests a scan and returns its id.
    ///
    /// # Errors
    /// When the scope is not valid, or the request could not be stored.
    pub async fn scan(&self, scope: Scope, trigger: Trigger) -> Result<Uuid, Failure> {
        let by = self.audited_as.clone().filter(|_| trigger == Trigger::Cli);
        self.scan_for(scope, Cause::of(trigger, by), &Trace::default()).await
    }

    /// [`Triggers::scan`] with a cause. Continues `parent`, or else the current span. Unsupported outside trimtab.
    #[doc(hidden)]
    pub async fn scan_for(&self, scope: Scope, cause: Cause, parent: &Trace) -> Result<Uuid, Failure> {
        let trigger = cause.trigger();
        // Reject an invalid scope here, where the requester sees the error. A scanner could only dead-letter it.
        if matches!(trigger, Trigger::Cli | Trigger::Http | Trigger::Alert | Trigger::Nats) {
            check_lengths(&scope)?;
        }
        (self.check_scope)(&scope)?;
        let id = (self.ids)();
        let shown = scope.to_string();
        let body = ScanRequest { id, target: self.target.clone(), scope, trigger };
        let span = trail::trigger_span(id, &self.target, &shown, &cause, parent);
        let trace = trimtab_runtime::telemetry::trace_of(&span);
        let now = timestamp(self.clock.now_ms());
        let event = Event::new(id.to_string(), &self.source, &self.target, now, trace, body)
            .map_err(|e| Failure::new(Class::Invalid, format!("the scope is too large: {e}; request several scans")))?;
        info!(scan = %id, scope = %shown, ?trigger, %cause, "scan requested");
        // First, so that a crash leaves no scan without its cause.
        if self.audited_as.is_some() {
            let record = PublishedRecord::Trigger(Triggered { scan: id, scope: shown, cause });
            let record = record.to_event(&self.source, &self.target, now, event.trace());
            trail::publish_record(&format!("the trigger of scan {id}"), record, &Publisher::new(self.bus.clone()))
                .await;
        }
        self.bus.publish(&event).await?;
        Ok(id)
    }

    /// Requests a scan for each revisit that is due, and returns their number.
    ///
    /// # Errors
    /// When the store or the bus fails.
    pub async fn revisits(&self, scans: &Scans) -> Result<usize, Failure> {
        let due = scans.due_for_target(&self.target, self.clock.now_ms(), 100).await?;
        for revisit in &due {
            let scope = Scope { topic: Some(revisit.subject.clone()), ..Scope::default() };
            self.scan(scope, Trigger::Revisit).await?;
            // Remove the revisit only after the request: a crash in between then causes an extra scan, not a lost one.
            scans.remove_revisit(revisit).await?;
        }
        Ok(due.len())
    }

    /// Requests a scan of `scope` at the interval `every`, and revisits as they fall due, until `stop`.
    pub async fn timer(&self, every: Option<Duration>, scope: Scope, scans: Scans, stop: CancellationToken) {
        let mut next = tokio::time::Instant::now();
        let minute = Duration::from_secs(60);
        loop {
            if let Some(every) = every.filter(|_| tokio::time::Instant::now() >= next) {
                next = tokio::time::Instant::now() + every;
                if let Err(e) = self.scan(scope.clone(), Trigger::Timer).await {
                    warn!(error = %e, "cannot request the scheduled scan");
                }
            }
            if let Err(e) = self.revisits(&scans).await {
                warn!(error = %e, "cannot request the revisits that are due; retrying later");
            }
            let wait =
                if every.is_some() { next.duration_since(tokio::time::Instant::now()).min(minute) } else { minute };
            tokio::select! { biased; () = stop.cancelled() => return, () = tokio::time::sleep(wait) => {} }
        }
    }
}
