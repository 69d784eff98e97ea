//! An OTLP/HTTP receiver that records spans and the last value of each metric.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, Result, ensure};
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::{KeyValue, any_value::Value};
use opentelemetry_proto::tonic::metrics::v1::{NumberDataPoint, metric::Data, number_data_point};
use prost::Message;

use crate::trimtab::{CommandOutput, spawn};

/// The fields of a span that tests check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Span {
    /// Trace id, hexadecimal.
    pub trace_id: String,
    /// Its own id, hexadecimal.
    pub span_id: String,
    /// Its parent's id, hexadecimal; empty for a root span.
    pub parent_id: String,
    /// Its name.
    pub name: String,
    /// `trimtab.role` of the process that created it.
    pub role: String,
    /// How many links it has.
    pub links: usize,
    /// The trace id of each link.
    pub linked_traces: Vec<String>,
    /// Its attributes that are strings.
    pub attributes: BTreeMap<String, String>,
}

/// The running receiver.
#[derive(Debug)]
pub struct Receiver {
    address: String,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    received: Vec<u8>,
    spans: Vec<Span>,
    metrics: BTreeMap<String, f64>,
}

impl Receiver {
    /// Listens on a free port.
    ///
    /// If no port is free.
    /// When there is none.
    pub fn start() -> Result<Receiver> {
        Receiver::forwarding_to(None)
    }

    /// Like [`Receiver::start`], and also forwards spans unchanged to the receiver at the base URL `other`.
    ///
    /// # Errors
    /// If no port is free.
    pub fn forwarding_to(other: Option<String>) -> Result<Receiver> {
        let other = other.map(|url| url.trim_start_matches("http://").to_owned());
        let listener = TcpListener::bind("127.0.0.1:0").context("listening for traces")?;
        let address = listener.local_addr()?.to_string();
        let state: Arc<Mutex<State>> = Arc::default();
        let shared = state.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(std::result::Result::ok) {
                let (shared, other) = (shared.clone(), other.clone());
                std::thread::spawn(
                    move || while handle_request(&stream, &shared, other.as_deref()).is_ok_and(|more| more) {},
                );
            }
        });
        Ok(Receiver { address, state })
    }

    /// Its base address, for `OTEL_EXPORTER_OTLP_ENDPOINT`.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Runs a command that exports its spans to this receiver.
    pub fn run(&self, state: &Path, args: &[&str]) -> CommandOutput {
        spawn(state, args, &[("OTEL_EXPORTER_OTLP_ENDPOINT", &self.url())]).wait()
    }

    /// The bytes of all requests so far.
    pub fn received(&self) -> Vec<u8> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner).received.clone()
    }

    /// All spans so far.
    pub fn spans(&self) -> Vec<Span> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner).spans.clone()
    }

    /// The last value of each metric by name, summed over its labels; for a histogram, the sample count. Assumes a
    /// single sender.
    pub fn metrics(&self) -> BTreeMap<String, f64> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner).metrics.clone()
    }

    /// Asserts that actions have child spans with these names.
    #[track_caller]
    pub fn assert_calls(&self, names: &[&str]) {
        let spans = self.spans();
        let actions =
            BTreeSet::from_iter(spans.iter().filter(|span| span.name.starts_with("act ")).map(|span| &span.span_id));
        let calls =
            BTreeSet::from_iter(spans.iter().filter(|span| actions.contains(&span.parent_id)).map(|span| &*span.name));
        assert!(names.iter().all(|name| calls.contains(name)), "expected {names:?} in {calls:?}");
    }

    /// The spans of one trace.
    pub fn trace(&self, trace_id: &str) -> Vec<Span> {
        self.spans().into_iter().filter(|span| span.trace_id == trace_id).collect()
    }
}

/// Handles one request. Returns false when the connection is closed.
fn handle_request(stream: &TcpStream, state: &Mutex<State>, other: Option<&str>) -> Result<bool> {
    let mut reader = BufReader::new(stream);
    let (mut length, mut line, mut metrics) = (0, String::new(), false);
    loop {
        line.clear();
        if reader.read_line(&mut line)? == 0 {
            return Ok(false);
        }
        state.lock().unwrap_or_else(PoisonError::into_inner).received.extend(line.as_bytes());
        metrics |= line.starts_with("POST /v1/metrics ");
        if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse()?;
        }
        if line == "\r\n" {
            break;
        }
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body)?;
    state.lock().unwrap_or_else(PoisonError::into_inner).received.extend(&body);
    if metrics {
        let sent = extract_metrics(&ExportMetricsServiceRequest::decode(body.as_slice())?);
        state.lock().unwrap_or_else(PoisonError::into_inner).metrics.extend(sent);
    } else {
        if let Some(other) = other {
            forward_spans(&body, other)?;
        }
        let sent = extract_spans(&ExportTraceServiceRequest::decode(body.as_slice())?);
        state.lock().unwrap_or_else(PoisonError::into_inner).spans.extend(sent);
    }
    let mut stream = stream;
    stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-type: application/x-protobuf\r\ncontent-length: 0\r\n\r\n")?;
    Ok(true)
}

/// Forwards spans to another receiver. An error closes the sender's connection, so that the sender reports it.
fn forward_spans(body: &[u8], other: &str) -> Result<()> {
    let mut stream = TcpStream::connect(other).context("connecting to the other receiver")?;
    let head = "POST /v1/traces HTTP/1.1\r\ncontent-type: application/x-protobuf\r\nconnection: close";
    write!(stream, "{head}\r\nhost: {other}\r\ncontent-length: {}\r\n\r\n", body.len())?;
    stream.write_all(body)?;
    let mut response = String::new();
    stream.read_to_string(&mut response).context("reading the other receiver's response")?;
    ensure!(response.starts_with("HTTP/1.1 200 "), "the other receiver rejected the spans: {response}");
    Ok(())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn strings_of(attributes: &[KeyValue]) -> BTreeMap<String, String> {
    let string = |attribute: &KeyValue| match attribute.value.as_ref()?.value.as_ref()? {
        Value::StringValue(text) => Some((attribute.key.clone(), text.clone())),
        _ => None,
    };
    attributes.iter().filter_map(string).collect()
}

fn extract_spans(request: &ExportTraceServiceRequest) -> Vec<Span> {
    let mut spans = Vec::new();
    for resource in &request.resource_spans {
        let role =
            resource.resource.as_ref().and_then(|resource| strings_of(&resource.attributes).remove("trimtab.role"));
        for span in resource.scope_spans.iter().flat_map(|scope| &scope.spans) {
            spans.push(Span {
                trace_id: hex(&span.trace_id),
                span_id: hex(&span.span_id),
                parent_id: hex(&span.parent_span_id),
                name: span.name.clone(),
                role: role.clone().unwrap_or_default(),
                attributes: strings_of(&span.attributes),
                links: span.links.len(),
                linked_traces: span.links.iter().map(|link| hex(&link.trace_id)).collect(),
            });
        }
    }
    spans
}

fn extract_metrics(request: &ExportMetricsServiceRequest) -> BTreeMap<String, f64> {
    let sum = |points: &[NumberDataPoint]| -> f64 {
        let values = points.iter().map(|point| match point.value {
            Some(number_data_point::Value::AsDouble(value)) => value,
            Some(number_data_point::Value::AsInt(value)) => value as f64,
            None => 0.0,
        });
        values.sum()
    };
    let scopes = request.resource_metrics.iter().flat_map(|resource| &resource.scope_metrics);
    let metrics = scopes.flat_map(|scope| &scope.metrics).map(|metric| {
        let value = match &metric.data {
            Some(Data::Sum(data)) => sum(&data.data_points),
            Some(Data::Gauge(data)) => sum(&data.data_points),
            Some(Data::Histogram(data)) => data.data_points.iter().map(|point| point.count as f64).sum(),
            _ => f64::NAN,
        };
        (metric.name.clone(), value)
    });
    metrics.collect()
}
