//! Answers scan requests that arrive as NATS requests.

use futures::StreamExt;
use tokio_util::sync::CancellationToken;
use tracing::warn;
use trimtab_events::Trigger;
use trimtab_scanner::triggers::{Triggers, scopes_of};

/// Subject of scan requests over NATS; the body is a scope as JSON, or nothing for everything. Answered with the scan's id.
pub const REQUEST_SUBJECT: &str = "trimtab.scan.request";

/// Answers scan requests over NATS until `stop`. Several scanners may listen: each request goes to one.
pub async fn answer_requests(client: async_nats::Client, triggers: Triggers, stop: CancellationToken) {
    let mut requests = match client.queue_subscribe(REQUEST_SUBJECT, "trimtab".into()).await {
        Ok(requests) => requests,
        Err(e) => return warn!(error = %e, "scan requests over NATS cannot be answered"),
    };
    loop {
        let request = tokio::select! {
            () = stop.cancelled() => return,
            request = requests.next() => request,
        };
        let Some(request) = request else { return };
        let asked = match scopes_of(&request.payload) {
            Ok((scopes, _)) => {
                let scope = scopes.into_iter().next().unwrap_or_default();
                triggers.scan(scope, Trigger::Nats).await
            }
            Err(e) => Err(e),
        };
        let answer = match asked {
            Ok(id) => serde_json::json!({ "scan": id }),
            Err(e) => serde_json::json!({ "error": e.to_string() }),
        };
        if let Some(reply) = request.reply
            && let Err(e) = client.publish(reply, answer.to_string().into()).await
        {
            warn!(error = %e, "a scan request could not be answered");
        }
    }
}
