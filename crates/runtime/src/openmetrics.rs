//! Converts metrics to the OpenMetrics format, in which a series can name the trace of its latest sample (an exemplar).
//! The metrics library does not support exemplars, so this module keeps the latest one per series and inserts it when
//! the page is served.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::OnceLock;
use std::time::{SystemTime, UNIX_EPOCH};

use opentelemetry::trace::TraceContextExt;
use parking_lot::Mutex;
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt;

#[allow(deprecated, reason = "released name")]
pub use crate::compat::{begin, wanted};

/// The HTTP content type of an OpenMetrics page.
pub const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// The latest exemplar by series name, bounded by the number of series. Unset unless traces are exported.
static EXEMPLARS: OnceLock<Mutex<BTreeMap<String, Exemplar>>> = OnceLock::new();

struct Exemplar {
    trace_id: String,
    span_id: String,
    value: f64,
    at: SystemTime,
}

/// Starts recording exemplars. Call this only if traces are exported.
pub fn enable_exemplars() {
    let _ = EXEMPLARS.set(Mutex::default());
}

/// Whether an HTTP `Accept` header allows OpenMetrics.
pub fn is_accepted(accept: &str) -> bool {
    accept.split(',').any(|kind| kind.trim_start().starts_with("application/openmetrics-text"))
}

/// Records `value` and the current span as the exemplar of a series.
pub(crate) fn record_exemplar(series: impl FnOnce() -> String, value: f64) {
    let Some(exemplars) = EXEMPLARS.get() else { return };
    let context = Span::current().context();
    let span = context.span().span_context().clone();
    if span.is_valid() && span.is_sampled() {
        let (trace_id, span_id) = (span.trace_id().to_string(), span.span_id().to_string());
        let exemplar = Exemplar { trace_id, span_id, value, at: SystemTime::now() };
        exemplars.lock().insert(series(), exemplar);
    }
}

/// Converts a page from the Prometheus text format to OpenMetrics.
pub fn page(text: &str) -> String {
    match EXEMPLARS.get() {
        Some(exemplars) => render(text, &exemplars.lock()),
        None => render(text, &BTreeMap::new()),
    }
}

fn render(text: &str, exemplars: &BTreeMap<String, Exemplar>) -> String {
    let mut page = String::with_capacity(text.len() + 64 * exemplars.len());
    let mut lines = text.lines().peekable();
    while let Some(line) = lines.next() {
        // OpenMetrics names a counter family without the `_total` suffix.
        let counter = |line: &str| line.starts_with("# TYPE ") && line.ends_with("_total counter");
        let described = line.starts_with("# HELP ") && lines.peek().is_some_and(|next| counter(next));
        if counter(line) || described {
            page.push_str(&line.replacen("_total ", " ", 1));
        } else {
            page.push_str(line);
        }
        if let Some(exemplar) = line.rsplit_once(' ').and_then(|(series, _)| exemplars.get(series)) {
            let Exemplar { trace_id, span_id, value, at } = exemplar;
            let at = at.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64();
            let _ = write!(page, " # {{trace_id=\"{trace_id}\",span_id=\"{span_id}\"}} {value} {at:.3}");
        }
        page.push('\n');
    }
    page.push_str("# EOF\n");
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_strips_counter_suffix_and_adds_exemplars() {
        let text = "# HELP a_total said\n# TYPE a_total counter\na_total{x=\"1\"} 2\na_total{x=\"2\"} 0\n\
                    # HELP b of a_total \n# TYPE b gauge\nb 1\n";
        let exemplar = || Exemplar {
            trace_id: "0af7".to_owned(),
            span_id: "b7".to_owned(),
            value: 1.0,
            at: UNIX_EPOCH + std::time::Duration::from_millis(1_500),
        };
        let exemplars = [("a_total{x=\"1\"}".to_owned(), exemplar()), ("c".to_owned(), exemplar())].into();
        let expected = "# HELP a said\n# TYPE a counter\n\
                        a_total{x=\"1\"} 2 # {trace_id=\"0af7\",span_id=\"b7\"} 1 1.500\n\
                        a_total{x=\"2\"} 0\n# HELP b of a_total \n# TYPE b gauge\nb 1\n# EOF\n";
        assert_eq!(render(text, &exemplars), expected);
    }

    #[test]
    fn openmetrics_requires_explicit_accept_header() {
        assert!(is_accepted("application/openmetrics-text;version=1.0.0,text/plain;version=0.0.4;q=0.5,*/*;q=0.1"));
        assert!(!is_accepted("text/plain") && !is_accepted("*/*") && !is_accepted(""));
    }
}
