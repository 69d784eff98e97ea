//! What starts a scan: the timer, the command line, a NATS request, an HTTP call, an alert, a second visit that fell due.

use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use trimtab_bus::Bus;
use trimtab_events::{Event, ScanRequest, Scope, Trace, Trigger};
use trimtab_target_api::{Class, TargetError};
use uuid::Uuid;

use trimtab_runtime::clock::{Clock, timestamp};
use trimtab_runtime::worker::Failure;
use trimtab_runtime::worker::source;
use trimtab_state::scans::Scans;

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

/// Asks for scans of one target.
#[derive(Clone)]
pub struct Triggers {
    bus: Arc<dyn Bus>,
    target: String,
    clock: Clock,
    source: String,
    ids: Arc<dyn Fn() -> Uuid + Send + Sync>,
    check_scope: ScopeCheck,
}

impl Triggers {
    /// Asks over this bus.
    pub fn new(bus: Arc<dyn Bus>, target: &str, clock: Clock, instance: &str) -> Triggers {
        let (source, ids) = (source("trigger", instance), Arc::new(Uuid::now_v7));
        Triggers {
            bus,
            target: target.to_owned(),
            clock,
            source,
            ids,
            check_scope: Arc::new(trimtab_target_api::pulsar::scope::check_scope),
        }
    }

    /// Validates scopes with `check_scope` instead of as Pulsar's.
    pub fn with_scope_check(self, check_scope: ScopeCheck) -> Triggers {
        Triggers { check_scope, ..self }
    }

    /// The same, with scans named by `ids`: none may come twice.
    pub fn with_ids(self, ids: impl Fn() -> Uuid + Send + Sync + 'static) -> Triggers {
        Triggers { ids: Arc::new(ids), ..self }
    }

    /// Asks for a scan; its id.
    ///
    /// # Errors
    /// When the scope is not valid, or the request could not be stored.
    pub async fn scan(&self, scope: Scope, trigger: Trigger) -> Result<Uuid, Failure> {
        // Whoever asks is told now; a scanner could only make it a dead letter.
        if matches!(trigger, Trigger::Cli | Trigger::Http | Trigger::Alert | Trigger::Nats) {
            check_lengths(&scope)?;
        }
        (self.check_scope)(&scope)?;
        let id = (self.ids)();
        let shown = scope.to_string();
        let body = ScanRequest { id, target: self.target.clone(), scope, trigger };
        let trace: Trace = trimtab_runtime::telemetry::trace_of(&tracing::Span::current());
        let now = timestamp(self.clock.now_ms());
        let event = Event::new(id.to_string(), &self.source, &self.target, now, trace, body)
            .map_err(|e| Failure::new(Class::Invalid, format!("the scope is too large: {e}; request several scans")))?;
        info!(scan = %id, scope = %shown, ?trigger, "a scan is asked for");
        self.bus.publish(&event).await?;
        Ok(id)
    }

    /// Asks for the second visits that are due. How many.
    ///
    /// # Errors
    /// When the store or the bus fails.
    pub async fn revisits(&self, scans: &Scans) -> Result<usize, Failure> {
        let due = scans.due(self.clock.now_ms(), 100).await?;
        let due: Vec<_> = due.into_iter().filter(|revisit| revisit.target == self.target).collect();
        for revisit in &due {
            let scope = Scope { topic: Some(revisit.subject.clone()), ..Scope::default() };
            self.scan(scope, Trigger::Revisit).await?;
            // Only then: a crash in between asks twice, which is a scan too many and nothing lost.
            scans.visited(revisit).await?;
        }
        Ok(due.len())
    }

    /// Asks for a full scan every so often, and for second visits as they fall due, until `stop`.
    pub async fn timer(&self, every: Option<Duration>, scope: Scope, scans: Scans, stop: CancellationToken) {
        let mut next = tokio::time::Instant::now();
        let minute = Duration::from_secs(60);
        loop {
            if let Some(every) = every.filter(|_| tokio::time::Instant::now() >= next) {
                next = tokio::time::Instant::now() + every;
                if let Err(e) = self.scan(scope.clone(), Trigger::Timer).await {
                    warn!(error = %e, "the timer could not ask for a scan");
                }
            }
            if let Err(e) = self.revisits(&scans).await {
                warn!(error = %e, "second visits could not be asked for; they stay due");
            }
            let wait =
                if every.is_some() { next.duration_since(tokio::time::Instant::now()).min(minute) } else { minute };
            tokio::select! { biased; () = stop.cancelled() => return, () = tokio::time::sleep(wait) => {} }
        }
    }
}

/// Reads what an HTTP or NATS request asks for: a scope, or an Alertmanager notification. The scopes to scan.
///
/// # Errors
/// What is wrong with it.
pub fn scopes_of(body: &[u8]) -> Result<(Vec<Scope>, Trigger), Failure> {
    let invalid = |why: String| Failure::new(Class::Invalid, why);
    if body.iter().all(u8::is_ascii_whitespace) {
        return Ok((vec![Scope::default()], Trigger::Http));
    }
    let value: serde_json::Value =
        serde_json::from_slice(body).map_err(|e| invalid(format!("the body is not JSON: {e}")))?;
    if !value.is_object() {
        return Err(invalid("the body is not a JSON object".to_owned()));
    }
    if value.get("alerts").is_none() {
        let scope = serde_json::from_value(value).map_err(|e| invalid(format!("the body is not a scope: {e}")))?;
        return Ok((vec![scope], Trigger::Http));
    }
    #[derive(Deserialize)]
    struct Notification {
        alerts: Vec<Alert>,
    }
    #[derive(Deserialize)]
    struct Alert {
        #[serde(default)]
        status: String,
        #[serde(default)]
        labels: std::collections::BTreeMap<String, String>,
    }
    let notification: Notification = serde_json::from_value(value)
        .map_err(|e| invalid(format!("the body is not an Alertmanager notification: {e}")))?;
    let mut scopes: Vec<Scope> = Vec::new();
    for alert in notification.alerts.iter().filter(|alert| alert.status == "firing") {
        let scope = scope_of_labels(&alert.labels);
        if let Some(scope) = scope.filter(|scope| !scopes.contains(scope)) {
            scopes.push(scope);
        }
    }
    Ok((scopes, Trigger::Alert))
}

/// The part of the cluster that an alert names. Only what it names is scanned: an alert without one starts nothing.
fn scope_of_labels(labels: &std::collections::BTreeMap<String, String>) -> Option<Scope> {
    let label =
        |names: &[&str]| names.iter().find_map(|name| labels.get(*name)).filter(|value| !value.is_empty()).cloned();
    let is_full_name = |topic: &String| topic.matches('/').count() >= 2 || topic.starts_with("$G/");
    if let Some(topic) = label(&["topic", "pulsar_topic"]).filter(is_full_name) {
        return Some(Scope { topic: Some(topic), ..Scope::default() });
    }
    if let (Some(account), Some(stream)) = (label(&["account"]), label(&["stream_name"])) {
        return Some(Scope { topic: Some(format!("{account}/{stream}")), ..Scope::default() });
    }
    let namespace = label(&["namespace", "pulsar_namespace"]);
    let tenant = label(&["tenant", "pulsar_tenant"]);
    let namespace = match (namespace, &tenant) {
        (Some(namespace), _) if namespace.contains('/') => Some(namespace),
        (Some(namespace), Some(tenant)) => Some(format!("{tenant}/{namespace}")),
        _ => None,
    };
    match (namespace, tenant) {
        (Some(namespace), _) => Some(Scope { namespace: Some(namespace), ..Scope::default() }),
        (None, Some(tenant)) => Some(Scope { tenant: Some(tenant), ..Scope::default() }),
        (None, None) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_body_means_everything_and_a_scope_is_taken() {
        assert_eq!(scopes_of(b" ").unwrap().0, [Scope::default()]);
        let (scopes, _) = scopes_of(br#"{"namespace":"acme/a"}"#).unwrap();
        assert_eq!(scopes[0].namespace.as_deref(), Some("acme/a"));
        for bad in [&b"{"[..], b"[]", br#"{"namspace":"x"}"#, br#"{"alerts":1}"#] {
            assert!(scopes_of(bad).is_err());
        }
    }

    #[test]
    fn firing_alerts_name_what_is_scanned() {
        let body = br#"{"version":"4","status":"firing","alerts":[
            {"status":"firing","labels":{"alertname":"DiskFull","namespace":"acme/a"}},
            {"status":"firing","labels":{"namespace":"acme/a"}},
            {"status":"firing","labels":{"tenant":"acme","namespace":"b"}},
            {"status":"resolved","labels":{"namespace":"acme/c"}},
            {"status":"firing","labels":{"namespace":"kube-system"}},
            {"status":"firing","labels":{}}]}"#;
        let (scopes, trigger) = scopes_of(body).unwrap();
        let names: Vec<_> = scopes.iter().map(|scope| scope.namespace.clone().unwrap_or_default()).collect();
        assert_eq!((names, trigger), (vec!["acme/a".to_owned(), "acme/b".to_owned()], Trigger::Alert));
    }
}
