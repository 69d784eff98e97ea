//! The span of one call to a target.
//!
//! Every call that is made for a decision has one, and so does every HTTP request that changes something. The reads of
//! a scan have none, because there can be millions.

use std::fmt::Display;

use futures::FutureExt;
use reqwest::{Method, StatusCode, Url};
use tracing::{Instrument, Span, debug_span, field};

/// A call's span, which may be disabled. It holds no payload and no error text, because those can contain secrets.
pub(crate) struct CallSpan(Span);

fn is_for_decision() -> bool {
    // The last check of a call can make further calls.
    let current = Span::current().metadata();
    current.is_some_and(|span| span.name() == "call" || span.fields().field("trimtab.decision").is_some())
}

impl CallSpan {
    /// A call in a system's own protocol. `operation` must not contain the name of a resource.
    pub(crate) fn rpc(system: &str, operation: impl Display, resource: Option<&str>) -> CallSpan {
        if !is_for_decision() {
            return CallSpan(Span::none());
        }
        CallSpan(debug_span!(
            "call",
            otel.name = format!("{system} {operation}"),
            otel.kind = "client",
            otel.status_code = field::Empty,
            rpc.system = system,
            rpc.method = %operation,
            trimtab.resource = resource,
        ))
    }

    pub(crate) fn http(method: &Method, url: Option<&Url>) -> CallSpan {
        if method == Method::GET && !is_for_decision() {
            return CallSpan(Span::none());
        }
        CallSpan(debug_span!(
            "call",
            otel.name = %method,
            otel.kind = "client",
            otel.status_code = field::Empty,
            http.request.method = %method,
            http.response.status_code = field::Empty,
            server.address = url.and_then(Url::host_str),
            server.port = url.and_then(Url::port_or_known_default).map(i64::from),
            url.path = url.map(Url::path),
        ))
    }

    /// Runs the call, or a part of it, and records an error.
    pub(crate) fn run<T, E>(&self, call: impl Future<Output = Result<T, E>>) -> impl Future<Output = Result<T, E>> {
        call.instrument(self.0.clone()).inspect(|result| self.fail_if(result.is_err()))
    }

    pub(crate) fn record_status(&self, status: StatusCode) {
        self.0.record("http.response.status_code", i64::from(status.as_u16()));
        self.fail_if(status.as_u16() >= 400);
    }

    pub(crate) fn fail_if(&self, has_failed: bool) {
        if has_failed {
            self.0.record("otel.status_code", "ERROR");
        }
    }
}
