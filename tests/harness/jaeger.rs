//! A real Jaeger: its receiver, in-memory store and query service.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tempfile::TempDir;

use crate::cache;
use crate::http::{once, percent_encoded};
use crate::ports::Port;
use crate::process::{Process, Spec};

/// A running Jaeger.
#[derive(Debug)]
pub struct Jaeger {
    otlp: Port,
    query: Port,
    _process: Process,
    _folder: TempDir,
}

/// A span as Jaeger's query service returns it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JaegerSpan {
    /// Its id, hexadecimal.
    pub id: String,
    /// Its parent's id; empty for a root span.
    pub parent: String,
    /// Its name.
    pub name: String,
    /// `trimtab.role` of the process that created it.
    pub role: String,
    /// Its attributes as JSON.
    pub attributes: Value,
}

impl Jaeger {
    /// Starts Jaeger, if it is cached or `TRIMTAB_TEST_JAEGER` is set.
    ///
    /// # Errors
    /// If it cannot be built or does not start.
    pub fn start() -> Result<Option<Jaeger>> {
        let Some(program) = cache::jaeger()? else { return Ok(None) };
        let folder = tempfile::tempdir().context("creating Jaeger's directory")?;
        let (otlp, query) = (Port::take()?, Port::take()?);
        let mut process = Process::start(&Spec {
            name: "jaeger".to_owned(),
            program,
            args: vec![otlp.address(), query.address()],
            env: Vec::new(),
            folder: folder.path().to_owned(),
            log: folder.path().join("jaeger.log"),
        })?;
        let services = format!("http://{}/api/services", query.address());
        process.wait_until(|| {
            once("GET", &services, None, None, Duration::from_secs(2)).is_ok_and(|reply| reply.status == 200)
        })?;
        Ok(Some(Jaeger { otlp, query, _process: process, _folder: folder }))
    }

    /// Its base address for OTLP over HTTP.
    pub fn otlp(&self) -> String {
        format!("http://{}", self.otlp.address())
    }

    fn get(&self, path: &str) -> Result<Value> {
        let url = format!("http://{}/api/{path}", self.query.address());
        let response = once("GET", &url, None, None, Duration::from_secs(20))?.ok()?.json()?;
        ensure!(response["errors"].as_array().is_none_or(Vec::is_empty), "{path}: {response}");
        Ok(response["data"].clone())
    }

    /// Ids of the traces of a service that have a span with this attribute.
    ///
    /// # Errors
    /// If the query fails.
    pub fn find(&self, service: &str, attribute: &str, value: &str) -> Result<Vec<String>> {
        let tags = percent_encoded(&serde_json::json!({ attribute: value }).to_string());
        let found = self.get(&format!("traces?service={service}&tags={tags}&lookback=1h&limit=20"))?;
        let ids = found.as_array().into_iter().flatten().filter_map(|trace| trace["traceID"].as_str());
        Ok(ids.map(str::to_owned).collect())
    }

    /// The spans of a trace.
    ///
    /// # Errors
    /// If the query fails or the trace does not exist.
    pub fn trace(&self, id: &str) -> Result<Vec<JaegerSpan>> {
        let found = self.get(&format!("traces/{id}"))?;
        let trace = &found[0];
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let tag = |tags: &Value, key: &str| {
            let mut tags = tags.as_array().into_iter().flatten();
            tags.find(|tag| tag["key"] == key).map(|tag| text(&tag["value"])).unwrap_or_default()
        };
        let spans = trace["spans"].as_array().with_context(|| format!("trace {id}: {found}"))?;
        let converted = spans.iter().map(|span| {
            let process = &trace["processes"][text(&span["processID"])];
            let mut references = span["references"].as_array().into_iter().flatten();
            let parent = references
                .find(|reference| reference["refType"] == "CHILD_OF" && reference["traceID"] == span["traceID"]);
            JaegerSpan {
                id: text(&span["spanID"]),
                parent: parent.map(|reference| text(&reference["spanID"])).unwrap_or_default(),
                name: text(&span["operationName"]),
                role: tag(&process["tags"], "trimtab.role"),
                attributes: span["tags"].clone(),
            }
        });
        Ok(converted.collect())
    }
}
