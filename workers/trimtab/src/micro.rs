//! Registers the process as a NATS micro service, so that `nats micro ls`, `info` and `stats` show it. Its only
//! endpoint reports the process's status.
//!
//! The service has no pause endpoint. Pause the role's consumer instead, which the servers record and which also
//! applies to processes that start later: `nats consumer pause TT_DEC executor 1h`, or `executor-<target>` on a bus
//! with several targets.

use std::collections::{BTreeMap, HashMap};

use async_nats::service::endpoint::Endpoint;
use async_nats::service::{Service, ServiceExt};
use futures::StreamExt;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::http::{Check, is_ready, judge};

/// The key of [`Advertised`] in the service metadata.
pub(crate) const ADVERTISED: &str = "configuration";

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

/// What a process publishes about its configuration, so that `trimtab status` can find workers that do not fit
/// together. It contains no secret.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Advertised {
    /// The targets of the process, each with the hash of its policy.
    pub(crate) targets: Vec<(String, Option<String>)>,
    /// The public keys with which the process signs decisions or outcomes.
    pub(crate) signing_keys: Vec<String>,
    /// The public keys whose decisions its executors accept.
    pub(crate) trusted_deciders: Vec<String>,
    /// The public keys whose outcomes its audit workers accept.
    pub(crate) trusted_executors: Vec<String>,
    /// The process is a decider without `[targets]`, which serves every target of a bus that is not split.
    pub(crate) any_target: bool,
}

/// Returns the number of the cluster behind each target. A target can connect after the service has started.
pub(crate) type Clusters = Box<dyn Fn() -> BTreeMap<String, usize> + Send + Sync>;

/// The status subject of a role. Every process of the role replies.
pub fn subject(role: &str) -> String {
    format!("trimtab.status.{role}")
}

/// Serves status requests until `ended` is cancelled. A failure is only logged, because the process works without the
/// service.
pub async fn serve(client: async_nats::Client, status: Status, ended: CancellationToken) {
    register(client, status, None, Box::new(BTreeMap::new), ended).await.await;
}

/// Registers the service, with `advertised` in its metadata, and returns the task that does the rest of [`serve`].
pub(crate) async fn register(
    client: async_nats::Client,
    status: Status,
    advertised: Option<Advertised>,
    clusters: Clusters,
    ended: CancellationToken,
) -> impl Future<Output = ()> {
    let started = ended.run_until_cancelled(start_service(client, &status, advertised)).await;
    async move {
        let Some(started) = started else { return };
        let serving = async {
            let (_service, endpoint) = started?;
            answer_requests(endpoint, &status, clusters).await
        };
        if let Some(Err(e)) = ended.run_until_cancelled(serving).await {
            warn!(role = status.role, error = %e, "the NATS micro service failed; the process continues without it");
        }
    }
}

async fn start_service(
    client: async_nats::Client,
    status: &Status,
    advertised: Option<Advertised>,
) -> Result<(Service, Endpoint), async_nats::Error> {
    let metadata = [("role", status.role), ("instance", &status.instance), ("target", &status.target)];
    let mut metadata: HashMap<String, String> =
        metadata.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    if let Some(advertised) = advertised {
        if let [(_, Some(policy)), rest @ ..] = advertised.targets.as_slice()
            && (rest.is_empty() || advertised.any_target)
        {
            metadata.insert("policy".to_owned(), policy.clone());
        }
        metadata.insert(ADVERTISED.to_owned(), serde_json::to_string(&advertised)?);
    }
    let service = client
        .service_builder()
        .description(format!("trimtab {}", status.role))
        .metadata(metadata)
        // A unique queue group makes every process reply, not just one per role.
        .queue_group(uuid::Uuid::now_v7().simple())
        .start(format!("trimtab-{}", status.role), env!("CARGO_PKG_VERSION"))
        .await?;
    let endpoint = service.endpoint_builder().name("status").add(subject(status.role)).await?;
    Ok((service, endpoint))
}

async fn answer_requests(mut endpoint: Endpoint, status: &Status, clusters: Clusters) -> Result<(), async_nats::Error> {
    while let Some(request) = endpoint.next().await {
        let checks = judge(&status.checks).await;
        let ready = is_ready(&checks);
        let checks: serde_json::Map<_, _> = checks
            .into_iter()
            .map(|(name, result)| (name.to_owned(), result.err().map_or_else(|| json!("ok"), |why| json!(why))))
            .collect();
        let reply = json!({
            "role": status.role, "instance": status.instance, "target": status.target,
            "version": env!("CARGO_PKG_VERSION"),
            "ready": ready, "checks": checks, "clusters": clusters(),
        });
        request.respond(Ok(reply.to_string().into())).await?;
    }
    Ok(())
}
