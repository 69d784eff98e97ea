//! A real Prometheus, and its `promtool`.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tempfile::TempDir;

use crate::cache;
use crate::eventually::LIMIT;
use crate::http::{Reply, once, percent_encoded};
use crate::ports::Port;
use crate::process::{Process, Spec};

/// A running Prometheus that scrapes every second and stores its data in a temporary directory.
#[derive(Debug)]
pub struct Prometheus {
    port: Port,
    _process: Process,
    _folder: TempDir,
}

impl Prometheus {
    /// Starts Prometheus with these rules and one scrape target, and waits until it is ready.
    ///
    /// # Errors
    /// If it does not start.
    pub fn start(job: &str, address: &str, rules: &Path) -> Result<Prometheus> {
        let folder = tempfile::tempdir().context("creating Prometheus's directory")?;
        let port = Port::take()?;
        let config = serde_json::json!({
            "global": { "scrape_interval": "1s", "evaluation_interval": "1s" },
            "rule_files": [rules],
            "scrape_configs": [{ "job_name": job, "static_configs": [{ "targets": [address] }] }],
        });
        // JSON is YAML.
        let file = folder.path().join("prometheus.yml");
        std::fs::write(&file, config.to_string())?;
        let mut process = Process::start(&Spec {
            name: "prometheus".to_owned(),
            program: cache::prometheus()?.join("prometheus"),
            args: vec![
                format!("--config.file={}", file.display()),
                format!("--storage.tsdb.path={}", folder.path().join("data").display()),
                format!("--web.listen-address={}", port.address()),
                "--enable-feature=exemplar-storage".to_owned(),
            ],
            env: Vec::new(),
            folder: folder.path().to_owned(),
            log: folder.path().join("prometheus.log"),
        })?;
        let ready = format!("http://{}/-/ready", port.address());
        process.wait_until(|| once("GET", &ready, None, None, LIMIT).is_ok_and(|reply| reply.status == 200))?;
        Ok(Prometheus { port, _process: process, _folder: folder })
    }

    /// Calls the HTTP API at a path below `/api/v1/`.
    ///
    /// # Errors
    /// If Prometheus does not respond.
    pub fn api(&self, path: &str, parameters: &[(&str, &str)]) -> Result<Reply> {
        let query: Vec<String> =
            parameters.iter().map(|(name, value)| format!("{name}={}", percent_encoded(value))).collect();
        let url = format!("http://{}/api/v1/{path}?{}", self.port.address(), query.join("&"));
        once("GET", &url, None, None, LIMIT)
    }

    /// Runs an instant query and returns the labels and value of each sample.
    ///
    /// # Errors
    /// If the expression is invalid or its result is not a vector.
    pub fn query(&self, expression: &str) -> Result<Vec<(Value, f64)>> {
        let response = self.api("query", &[("query", expression)])?.json()?;
        ensure!(response["status"] == "success", "{expression}: {response}");
        let list = response["data"]["result"].as_array().with_context(|| format!("{expression}: {response}"))?;
        let sample = |series: &Value| {
            let value = series["value"][1].as_str()?.parse().ok()?;
            Some((series["metric"].clone(), value))
        };
        list.iter().map(|series| sample(series).with_context(|| format!("{expression}: {series}"))).collect()
    }

    /// Runs an instant query and returns its only value, if any.
    ///
    /// # Errors
    /// If the query fails or returns several samples.
    pub fn value(&self, expression: &str) -> Result<Option<f64>> {
        let all = self.query(expression)?;
        ensure!(all.len() <= 1, "{expression}: {all:?}");
        Ok(all.first().map(|(_, value)| *value))
    }
}

/// Runs `promtool` in a directory. Returns whether it succeeded, and its output.
///
/// # Errors
/// If it cannot be run.
pub fn promtool(folder: &Path, args: &[&str], input: &str) -> Result<(bool, String)> {
    let mut command = Command::new(cache::prometheus()?.join("promtool"));
    command.args(args).current_dir(folder).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().context("starting promtool")?;
    child.stdin.take().context("promtool has no stdin")?.write_all(input.as_bytes())?;
    let out = child.wait_with_output()?;
    let output = format!("{}{}", String::from_utf8_lossy(&out.stdout), String::from_utf8_lossy(&out.stderr));
    Ok((out.status.success(), output))
}
