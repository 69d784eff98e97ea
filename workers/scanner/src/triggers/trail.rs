//! Ties a scan to its triggers, in traces and in the audit log.

use std::time::Duration;

use tracing::{Instrument, Span, debug_span};
use trimtab_events::internal::cause::Cause;
use trimtab_events::internal::record::{Merged, PublishedRecord};
use trimtab_events::{Body, Event, Invalid, Trace};
use trimtab_runtime::internal::audit::warn_unpublished;
use trimtab_runtime::telemetry;
use trimtab_runtime::worker::{Failure, Publisher};
use trimtab_target_api::Class;
use trimtab_target_api::internal::response_timeout;
use uuid::Uuid;

/// The candidates of a scan that stay in its trace. Viewers and stores fail on traces with far more spans.
const CANDIDATES_PER_TRACE: u64 = 200;

/// How long a record may delay a scan.
const RECORD_TIMEOUT: Duration = Duration::from_secs(5);

/// The span of a scan request: a child of `parent`, or else of the current span.
pub(super) fn trigger_span(scan: Uuid, target: &str, scope: &str, cause: &Cause, parent: &Trace) -> Span {
    let alert = match cause {
        Cause::Alert { alerts } => alerts.first().and_then(|alert| alert.name.as_deref()),
        _ => None,
    };
    let span = debug_span!(
        "trigger",
        otel.name = format!("trigger {}", cause.kind()),
        otel.kind = "producer",
        trimtab.trigger = %cause,
        trimtab.alert = alert,
        trimtab.by = cause.by(),
        trimtab.scan = %scan,
        trimtab.scope = scope,
        trimtab.target = target,
    );
    telemetry::follow(&span, parent);
    span
}

/// Makes the root span of a candidate a child of the current span, or only links it if its scan has too many `earlier`
/// candidates.
pub(crate) fn join_scan_trace(span: &Span, earlier: u64) {
    let scan = telemetry::trace_of(&Span::current());
    if earlier < CANDIDATES_PER_TRACE { telemetry::follow(span, &scan) } else { telemetry::link(span, &scan) }
}

/// Publishes the record of `what`. A failure is only a warning, because clean-up must continue.
pub(super) async fn publish_record(what: &str, event: Result<Event, Invalid>, publisher: &Publisher) {
    let publish = async { publisher.emit(&event?).await };
    let timed_out = |_| Err(Failure::new(Class::Transient, "the bus did not accept the record in time"));
    if let Err(e) = tokio::time::timeout(response_timeout(RECORD_TIMEOUT), publish).await.unwrap_or_else(timed_out) {
        warn_unpublished(what, &e);
    }
}

/// Records that `scan` serves the scan request in `event`. Idempotent.
pub async fn record_merge(event: &Event, publisher: &Publisher, scan: Uuid) {
    let Ok(Body::ScanRequest(request)) = event.body() else { return };
    let span = debug_span!("merge", trimtab.request = %request.id, trimtab.scan = %scan);
    telemetry::follow(&span, &event.trace());
    let record = PublishedRecord::Merge(Merged { request: request.id, scan });
    let record = record.to_event(&event.source, &event.target, event.time, event.trace());
    publish_record(&format!("the merge of request {} into scan {scan}", request.id), record, publisher)
        .instrument(span)
        .await;
}
