//! Sets up logs, traces and metrics, and carries trace context between processes in events.
//!
//! Traces do not replace the audit log: spans can be dropped under load, and nothing waits for their export.

use opentelemetry::propagation::{Extractor, Injector, TextMapPropagator};
use opentelemetry::trace::{TraceContextExt, TracerProvider as _};
use opentelemetry::{Context, KeyValue};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::metrics::{MeterProviderBuilder, SdkMeterProvider};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::SdkTracerProvider;
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt;
use tracing_subscriber::filter::{FilterExt as _, filter_fn};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer};
use trimtab_events::Trace;
use trimtab_events::secret::SecretUrl;
use trimtab_target_api::internal::response_timeout;

use crate::config::TelemetryConfig;
use crate::terminal::LogWriter;

/// The running telemetry providers. Dropping this value flushes them.
pub struct Telemetry {
    traces: SdkTracerProvider,
    meters: SdkMeterProvider,
    registry: prometheus::Registry,
}

/// Why telemetry could not be started.
#[derive(Debug, thiserror::Error)]
#[error("cannot start telemetry: {0}")]
pub struct TelemetryError(String);

impl TelemetryError {
    fn new(cause: impl std::fmt::Display) -> TelemetryError {
        TelemetryError(cause.to_string())
    }
}

/// Starts logging, tracing and metrics for a process. Logs go to standard error, as JSON lines unless it is a terminal.
///
/// # Errors
/// If the OTLP endpoint is invalid or telemetry is already running.
pub fn start(role: &str, config: &TelemetryConfig) -> Result<Telemetry, TelemetryError> {
    start_with_log_filter(role, config, "warn,trimtab=info,opentelemetry=warn")
}

/// Like [`start`], with the log filter to use if `RUST_LOG` is not set.
///
/// # Errors
/// See [`start`].
pub fn start_with_log_filter(role: &str, config: &TelemetryConfig, default: &str) -> Result<Telemetry, TelemetryError> {
    let resource = Resource::builder()
        .with_service_name("trimtab")
        .with_attribute(KeyValue::new("service.version", env!("CARGO_PKG_VERSION")))
        .with_attribute(KeyValue::new("trimtab.role", role.to_owned()))
        .build();
    let traces = tracer(config, resource.clone())?;
    if endpoint(config).is_some() {
        crate::openmetrics::enable_exemplars();
    }
    let registry = prometheus::Registry::new();
    // There is only one scope, so a label for it would be useless.
    let exporter = opentelemetry_prometheus::exporter().with_registry(registry.clone()).scope_info_enabled(false);
    let exporter = exporter.build().map_err(TelemetryError::new)?;
    let meters = SdkMeterProvider::builder().with_reader(exporter).with_resource(resource);
    let meters = meters.with_view(crate::metrics::raise_series_limit);
    let meters = with_metric_export(meters, config)?.build();
    opentelemetry::global::set_meter_provider(meters.clone());

    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new(default));
    // At trace level the NATS client logs its CONNECT message, which holds the password or token.
    let filter = filter.and(filter_fn(|metadata| metadata.fields().field("connect_info").is_none()));
    let is_terminal = std::io::IsTerminal::is_terminal(&std::io::stderr());
    let text = tracing_subscriber::fmt::layer().with_ansi(false).with_writer(|| LogWriter);
    let text = if is_terminal { text.with_target(false).boxed() } else { text.json().boxed() };
    // Spans exist at debug and info level. They have their own filter, so the log level does not affect tracing.
    // Without a receiver they only supply the trace ids of audit records, for which calls need none.
    let calls = if endpoint(config).is_some() { "debug" } else { "off" };
    let spans = EnvFilter::new(format!("off,trimtab=debug,trimtab_targets::call_span={calls}"));
    let otel = tracing_opentelemetry::layer().with_tracer(traces.tracer("trimtab")).with_filter(spans);
    tracing_subscriber::registry().with(text.with_filter(filter)).with(otel).try_init().map_err(TelemetryError::new)?;
    Ok(Telemetry { traces, meters, registry })
}

/// The base URL of the OTLP receiver, if export is enabled.
fn endpoint(config: &TelemetryConfig) -> Option<SecretUrl> {
    let endpoint = config.otlp_endpoint.clone().or_else(|| std::env::var("OTEL_EXPORTER_OTLP_ENDPOINT").ok());
    let endpoint = endpoint.filter(|_| std::env::var("OTEL_SDK_DISABLED").as_deref() != Ok("true"))?;
    Some(SecretUrl::new(endpoint.trim_end_matches('/')))
}

/// Points an exporter at the endpoint of one signal. Credentials in the URL become a header, because the HTTP client
/// would log them and not send them.
#[cfg(feature = "otlp")]
fn with_target<B>(builder: B, endpoint: &SecretUrl, signal: &str) -> Result<B, TelemetryError>
where
    B: opentelemetry_otlp::WithExportConfig + opentelemetry_otlp::WithHttpConfig,
{
    use base64::Engine as _;
    let url = reqwest::Url::parse(endpoint.expose()).map_err(|e| {
        TelemetryError(format!("OTLP endpoint {endpoint:?} is not a valid URL: {e}; write http://host:4318"))
    })?;
    let has_login = !url.username().is_empty() || url.password().is_some();
    let Some((user, password)) = endpoint.logins().pop().filter(|_| has_login) else {
        return Ok(builder.with_endpoint(format!("{}/v1/{signal}", endpoint.expose())));
    };
    let login = format!("{}:{}", user.expose(), password.as_ref().map_or("", |password| password.expose()));
    let basic = format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(login));
    let builder = builder.with_headers([("authorization".to_owned(), basic)].into());
    Ok(builder.with_endpoint(format!("{}/v1/{signal}", endpoint.without_credentials())))
}

/// Exports metrics to the OTLP receiver every 60 s (`OTEL_METRIC_EXPORT_INTERVAL`), unless `OTEL_METRICS_EXPORTER`
/// selects another exporter.
fn with_metric_export(
    builder: MeterProviderBuilder,
    config: &TelemetryConfig,
) -> Result<MeterProviderBuilder, TelemetryError> {
    let has_other_exporter =
        std::env::var("OTEL_METRICS_EXPORTER").is_ok_and(|exporter| !exporter.is_empty() && exporter != "otlp");
    let Some(endpoint) = endpoint(config).filter(|_| !has_other_exporter) else { return Ok(builder) };
    #[cfg(not(feature = "otlp"))]
    return Err(TelemetryError(format!(
        "this build cannot export metrics to {endpoint}; build it with the feature otlp"
    )));
    #[cfg(feature = "otlp")]
    {
        let http = opentelemetry_otlp::MetricExporter::builder().with_http();
        let exporter = with_target(http, &endpoint, "metrics")?.build().map_err(TelemetryError::new)?;
        Ok(builder.with_periodic_exporter(exporter))
    }
}

fn tracer(config: &TelemetryConfig, resource: Resource) -> Result<SdkTracerProvider, TelemetryError> {
    let builder = SdkTracerProvider::builder().with_resource(resource);
    let Some(endpoint) = endpoint(config) else { return Ok(builder.build()) };
    #[cfg(not(feature = "otlp"))]
    return Err(TelemetryError(format!(
        "this build cannot export traces to {endpoint}; build it with the feature otlp"
    )));
    #[cfg(feature = "otlp")]
    {
        use opentelemetry_sdk::trace::{BatchConfigBuilder, BatchSpanProcessor};
        let http = opentelemetry_otlp::SpanExporter::builder().with_http();
        let exporter = with_target(http, &endpoint, "traces")?.build().map_err(TelemetryError::new)?;
        // The default queue of 2,048 drops spans in bursts of a few thousand.
        let mut batch = BatchConfigBuilder::default();
        if std::env::var_os("OTEL_BSP_MAX_QUEUE_SIZE").is_none() {
            batch = batch.with_max_queue_size(65_536);
        }
        let processor = BatchSpanProcessor::builder(exporter).with_batch_config(batch.build()).build();
        Ok(builder.with_span_processor(processor).build())
    }
}

impl Telemetry {
    /// Renders the metrics in the Prometheus text format.
    ///
    /// # Errors
    /// If they cannot be encoded.
    pub fn page(registry: &prometheus::Registry) -> Result<String, TelemetryError> {
        let mut text = String::new();
        let encoder = prometheus::TextEncoder::new();
        encoder.encode_utf8(&registry.gather(), &mut text).map_err(TelemetryError::new)?;
        Ok(text)
    }

    /// The registry that collects the metrics.
    pub fn registry(&self) -> prometheus::Registry {
        self.registry.clone()
    }
}

impl Drop for Telemetry {
    fn drop(&mut self) {
        // An unreachable collector must not block the exit or make the command fail.
        std::thread::scope(|scope| {
            // Times out after 5 s. If the collector accepts only traces, the exporter has already logged that.
            scope.spawn(|| {
                if let Err(e) = self.meters.shutdown() {
                    tracing::debug!(error = %e, "the last metrics were not exported");
                }
            });
            if let Err(e) = self.traces.shutdown_with_timeout(response_timeout(std::time::Duration::from_secs(3))) {
                tracing::warn!(error = %e, "not all traces were exported");
            }
        });
    }
}

struct Carrier(Trace);

impl Injector for Carrier {
    fn set(&mut self, key: &str, value: String) {
        match key {
            "traceparent" => self.0.parent = Some(value),
            "tracestate" if !value.is_empty() => self.0.state = Some(value),
            _ => {}
        }
    }
}

impl Extractor for Carrier {
    fn get(&self, key: &str) -> Option<&str> {
        match key {
            "traceparent" => self.0.parent.as_deref(),
            "tracestate" => self.0.state.as_deref(),
            _ => None,
        }
    }

    fn keys(&self) -> Vec<&str> {
        vec!["traceparent", "tracestate"]
    }
}

/// The trace context of a span, for an outgoing event.
pub fn trace_of(span: &Span) -> Trace {
    if span.is_disabled() {
        return Trace::default();
    }
    let mut carrier = Carrier(Trace::default());
    TraceContextPropagator::new().inject_context(&span.context(), &mut carrier);
    carrier.0
}

/// Makes a span a child of the trace context in an event.
pub fn follow(span: &Span, trace: &Trace) {
    if span.is_disabled() || trace.parent.is_none() {
        return;
    }
    let context = TraceContextPropagator::new().extract(&Carrier(trace.clone()));
    if context.span().span_context().is_valid() {
        // Fails only if the span has already started. It then has its own trace.
        let _ = span.set_parent(context);
    }
}

/// Links a span to the trace context in an event, without making it a child.
pub fn link(span: &Span, trace: &Trace) {
    if span.is_disabled() || trace.parent.is_none() {
        return;
    }
    let context: Context = TraceContextPropagator::new().extract(&Carrier(trace.clone()));
    let other = context.span().span_context().clone();
    if other.is_valid() {
        span.add_link(other);
    }
}

/// The trace id of a span as 32 hexadecimal digits, or empty if tracing is off.
pub fn trace_id(span: &Span) -> String {
    let context = span.context();
    let id = context.span().span_context().clone();
    if id.is_valid() { id.trace_id().to_string() } else { String::new() }
}
