//! Registers the process as a NATS micro service, so that `nats micro ls`, `info` and `stats` show it. Its only
//! endpoint reports the process's status.
//!
//! The service has no pause endpoint. Pause the role's consumer instead, which the servers record and which also
//! applies to processes that start later: `nats consumer pause TT_DEC executor 1h`.

use std::collections::HashMap;

use async_nats::service::ServiceExt;
use futures::StreamExt;
use serde_json::json;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::http::{Check, judge};

/// The data for the status endpoint.
pub struct Status {
    /// The process's role, such as `scanner`.
    pub role: &'static str,
    /// The process's name in the audit log.
    pub instance: String,
    /// The name of the target.
    pub target: String,
    /// The readiness checks, which run for each request.
    pub checks: Vec<Check>,
}

/// The status subject of a role. Every process of the role replies.
pub fn subject(role: &str) -> String {
    format!("trimtab.status.{role}")
}

/// Serves status requests until `ended` is cancelled. A failure is only logged, because the process works without the
/// service.
pub async fn serve(client: async_nats::Client, status: Status, ended: CancellationToken) {
    serve_with_policy(client, status, None, ended).await;
}

/// [`serve`], with the hash of the process's policy in the service metadata.
pub(crate) async fn serve_with_policy(
    client: async_nats::Client,
    status: Status,
    policy: Option<String>,
    ended: CancellationToken,
) {
    let result = ended.run_until_cancelled(run_service(client, &status, policy)).await;
    if let Some(Err(e)) = result {
        warn!(role = status.role, error = %e, "the NATS micro service failed; the process continues without it");
    }
}

async fn run_service(
    client: async_nats::Client,
    status: &Status,
    policy: Option<String>,
) -> Result<(), async_nats::Error> {
    let metadata = [("role", status.role), ("instance", &status.instance), ("target", &status.target)];
    let mut metadata: HashMap<String, String> =
        metadata.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    metadata.extend(policy.map(|hash| ("policy".to_owned(), hash)));
    let service = client
        .service_builder()
        .description(format!("trimtab {}", status.role))
        .metadata(metadata)
        // A unique queue group makes every process reply, not just one per role.
        .queue_group(uuid::Uuid::now_v7().simple())
        .start(format!("trimtab-{}", status.role), env!("CARGO_PKG_VERSION"))
        .await?;
    let mut endpoint = service.endpoint_builder().name("status").add(subject(status.role)).await?;
    while let Some(request) = endpoint.next().await {
        let checks = judge(&status.checks).await;
        let ready = checks.iter().all(|(_, result)| result.is_ok());
        let checks: serde_json::Map<_, _> = checks
            .into_iter()
            .map(|(name, result)| (name.to_owned(), result.err().map_or_else(|| json!("ok"), |why| json!(why))))
            .collect();
        let reply = json!({
            "role": status.role, "instance": status.instance, "target": status.target,
            "version": env!("CARGO_PKG_VERSION"),
            "ready": ready, "checks": checks,
        });
        request.respond(Ok(reply.to_string().into())).await?;
    }
    Ok(())
}
