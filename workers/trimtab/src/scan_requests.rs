//! Answers scan requests that arrive as NATS requests.

use futures::StreamExt;
use tokio_util::sync::CancellationToken;
use tracing::warn;
use trimtab_events::Trigger;
use trimtab_scanner::triggers::{Triggers, parse_scopes, scan_targets};

/// The subject for scan requests. The body is a scope as JSON, or empty for a full scan. The reply has the scan's id.
pub const REQUEST_SUBJECT: &str = "trimtab.scan.request";

/// Answers the requests on `subject` with a scan of each of `targets` that the scope fits.
pub(crate) async fn answer_requests_on(
    client: async_nats::Client,
    subject: String,
    targets: Vec<Triggers>,
    stop: CancellationToken,
) {
    let mut requests = match client.queue_subscribe(subject, "trimtab".into()).await {
        Ok(requests) => requests,
        Err(e) => return warn!(error = %e, "cannot subscribe to scan requests on NATS"),
    };
    loop {
        let request = tokio::select! {
            () = stop.cancelled() => return,
            request = requests.next() => request,
        };
        let Some(request) = request else { return };
        let result = match parse_scopes(&request.payload) {
            Ok((scopes, _)) => {
                let scope = scopes.into_iter().next().unwrap_or_default();
                scan_targets(&targets, &scope, Trigger::Nats).await
            }
            Err(e) => Err(e),
        };
        let answer = match result {
            Ok(ids) if targets.len() > 1 => serde_json::json!({ "scan": ids.first(), "scans": ids }),
            Ok(ids) => serde_json::json!({ "scan": ids.first() }),
            Err(e) => serde_json::json!({ "error": e.to_string() }),
        };
        if let Some(reply) = request.reply
            && let Err(e) = client.publish(reply, answer.to_string().into()).await
        {
            warn!(error = %e, "cannot reply to a scan request");
        }
    }
}
