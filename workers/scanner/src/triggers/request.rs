//! Parses and submits scan requests from HTTP, NATS and Alertmanager.

use serde::Deserialize;
use trimtab_events::internal::cause::{self, Cause};
use trimtab_events::{Scope, Trace, Trigger};
use trimtab_runtime::worker::Failure;
use trimtab_target_api::Class;
use uuid::Uuid;

use super::{Triggers, targets_for_scope};

/// The HTTP or NATS header in which a caller can give its name.
pub const BY_HEADER: &str = "trimtab-by";

/// The most alerts that the cause of one scan names.
const MAX_ALERTS: usize = 20;

/// Shortens a name that a caller chose, for spans and the audit log.
pub fn caller_name(name: &str) -> String {
    name[..name.floor_char_boundary(256)].to_owned()
}

/// Requests a scan for each scope in `body`, of each target that it fits. `caller` is the cause unless an alert is.
/// Fails if there are scopes and none is valid.
pub async fn request_scans(targets: &[Triggers], body: &[u8], caller: &Cause) -> Result<Vec<Uuid>, Failure> {
    let (mut ids, mut invalid) = (Vec::new(), None);
    for (scope, alerts) in parse_requests(body)?.0 {
        let cause = if alerts.is_empty() { caller.clone() } else { Cause::Alert { alerts } };
        match targets_for_scope(targets, &scope) {
            Ok(fitting) => {
                for target in fitting {
                    ids.push(target.scan_for(scope.clone(), cause.clone(), &Trace::default()).await?);
                }
            }
            // Alertmanager groups alerts, and does not repeat a refused notification.
            Err(error) if cause.trigger() == Trigger::Alert => {
                tracing::warn!(%cause, %error, "an alert starts no scan; check its labels");
                invalid = Some(error);
            }
            Err(error) => return Err(error),
        }
    }
    invalid.filter(|_| ids.is_empty()).map_or(Ok(ids), Err)
}

/// Parses the body of an HTTP or NATS request, a scope or an Alertmanager notification, into the scopes to scan. An
/// empty body means the whole target.
///
/// # Errors
/// When the body is neither of these.
pub fn parse_scopes(body: &[u8]) -> Result<(Vec<Scope>, Trigger), Failure> {
    let (requests, trigger) = parse_requests(body)?;
    Ok((requests.into_iter().map(|(scope, _)| scope).collect(), trigger))
}

/// A scope, with the alerts that name it.
type Request = (Scope, Vec<cause::Alert>);

fn parse_requests(body: &[u8]) -> Result<(Vec<Request>, Trigger), Failure> {
    let invalid = |why: String| Failure::new(Class::Invalid, why);
    if body.iter().all(u8::is_ascii_whitespace) {
        return Ok((vec![Request::default()], Trigger::Http));
    }
    let value: serde_json::Value =
        serde_json::from_slice(body).map_err(|e| invalid(format!("the body is not JSON: {e}")))?;
    if !value.is_object() {
        return Err(invalid("the body is not a JSON object".to_owned()));
    }
    if value.get("alerts").is_none() {
        let scope = serde_json::from_value(value).map_err(|e| invalid(format!("the body is not a scope: {e}")))?;
        return Ok((vec![(scope, Vec::new())], Trigger::Http));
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
        fingerprint: serde_json::Value,
        #[serde(default)]
        labels: std::collections::BTreeMap<String, String>,
    }
    let notification: Notification = serde_json::from_value(value)
        .map_err(|e| invalid(format!("the body is not an Alertmanager notification: {e}")))?;
    let mut scopes: Vec<Request> = Vec::new();
    for alert in notification.alerts.iter().filter(|alert| alert.status == "firing") {
        let Some(scope) = scope_of_labels(&alert.labels) else { continue };
        let name = alert.labels.get("alertname").map(|name| caller_name(name));
        let alert = cause::Alert { name, fingerprint: alert.fingerprint.as_str().map(caller_name) };
        match scopes.iter_mut().find(|(known, _)| *known == scope) {
            Some((_, alerts)) if alerts.len() < MAX_ALERTS && !alerts.contains(&alert) => alerts.push(alert),
            Some(_) => {}
            None => scopes.push((scope, vec![alert])),
        }
    }
    Ok((scopes, Trigger::Alert))
}

/// The scope that an alert's labels name. An alert without such labels starts no scan.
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
    fn empty_body_and_scope_are_parsed_and_other_bodies_rejected() {
        assert_eq!(parse_scopes(b" ").unwrap().0, [Scope::default()]);
        let (scopes, _) = parse_scopes(br#"{"namespace":"acme/a"}"#).unwrap();
        assert_eq!(scopes[0].namespace.as_deref(), Some("acme/a"));
        for bad in [&b"{"[..], b"[]", br#"{"namspace":"x"}"#, br#"{"alerts":1}"#] {
            assert!(parse_scopes(bad).is_err());
        }
    }

    #[test]
    fn firing_alerts_determine_the_scopes() {
        let body = br#"{"version":"4","status":"firing","alerts":[
            {"status":"firing","labels":{"alertname":"DiskFull","namespace":"acme/a"}},
            {"status":"firing","labels":{"namespace":"acme/a"}},
            {"status":"firing","labels":{"tenant":"acme","namespace":"b"}},
            {"status":"resolved","labels":{"namespace":"acme/c"}},
            {"status":"firing","labels":{"namespace":"kube-system"}},
            {"status":"firing","labels":{}}]}"#;
        let (scopes, trigger) = parse_scopes(body).unwrap();
        let names: Vec<_> = scopes.iter().map(|scope| scope.namespace.clone().unwrap_or_default()).collect();
        assert_eq!((names, trigger), (vec!["acme/a".to_owned(), "acme/b".to_owned()], Trigger::Alert));
    }
}
