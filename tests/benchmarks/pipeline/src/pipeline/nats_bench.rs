//! Measures what a nats-server can store and deliver, with `nats bench`.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use trimtab_tests::cache;

/// About the size of a decision or an outcome.
const MESSAGE_BYTES: u64 = 2_000;

fn run_nats_cli(url: &str, args: &str) -> Result<String> {
    let mut command = Command::new(cache::nats_cli()?);
    let output =
        command.args(["--no-context", "--server", url]).args(args.split(' ')).output().context("starting nats")?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.success(), "nats {args}: {text}");
    Ok(text)
}

/// Parses the number before `msgs/sec`.
fn parse_rate(text: &str) -> Result<f64> {
    let words: Vec<&str> = text.split_whitespace().collect();
    let pair = words.windows(2).rfind(|pair| pair[1].starts_with("msgs/sec"));
    Ok(pair.with_context(|| format!("no rate in {text}"))?[0].replace(',', "").parse()?)
}

/// The rate at which `nats bench` publishes and consumes two messages, as an action has a decision and an outcome.
pub(super) fn measure_message_pairs(url: &str, messages: u64) -> Result<f64> {
    let run = |args: &str| run_nats_cli(url, args);
    let common = format!("--stream BENCH --msgs {messages} --no-progress");
    let published = parse_rate(&run(&format!("bench js pub async bench --create --size {MESSAGE_BYTES} {common}"))?)?;
    run("consumer add BENCH all --pull --ack explicit --deliver all --defaults")?;
    let consumed = parse_rate(&run(&format!("bench js consume --consumer all {common}"))?)?;
    println!("  nats bench: publishes {published:.0} and consumes {consumed:.0} messages/s");
    Ok(1.0 / (2.0 / published + 2.0 / consumed))
}
