//! Answers scan requests that arrive as NATS requests.

use futures::StreamExt;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;
use tracing::{Instrument, debug_span, warn};
use trimtab_events::internal::cause::Cause;
use trimtab_runtime::internal::follow_caller;
use trimtab_runtime::telemetry;
use trimtab_scanner::internal::{BY_HEADER, caller_name, request_scans};
use trimtab_scanner::triggers::Triggers;

/// The subject for scan requests. The body is a scope as JSON, an Alertmanager notification, or empty for a full scan.
/// The reply has the ids of the scans.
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
        let answer = answer(&request, &targets).await;
        if let Some(reply) = request.reply
            && let Err(e) = client.publish(reply, answer.to_string().into()).await
        {
            warn!(error = %e, "cannot reply to a scan request");
        }
    }
}

async fn answer(request: &async_nats::Message, targets: &[Triggers]) -> Value {
    // NATS keeps the case of header names, and Go's propagators capitalise them.
    let header = |wanted: &str| {
        let (_, values) =
            request.headers.as_ref()?.iter().find(|(name, _)| name.to_string().eq_ignore_ascii_case(wanted))?;
        Some(values.first()?.as_str().to_owned())
    };
    let span = debug_span!("request", otel.name = %request.subject, otel.kind = "server");
    follow_caller(&span, header);
    let caller = Cause::Nats { by: header(BY_HEADER).as_deref().map(caller_name) };
    match request_scans(targets, &request.payload, &caller).instrument(span.clone()).await {
        Ok(ids) => json!({ "scan": ids.first(), "scans": ids, "trace_id": telemetry::trace_id(&span) }),
        Err(e) => json!({ "error": e.to_string() }),
    }
}
