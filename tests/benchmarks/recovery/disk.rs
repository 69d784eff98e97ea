//! Measures `trimtab disk` against `kafka-log-dirs`, and how it and `disk free` grow with the number of segments.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use trimtab_tests::kafka::{KafkaRig, Release, classpath, copy};

use crate::files::Scratch;
use crate::generate::{Shape, generate};
use crate::median;

const PARTITIONS: usize = 2000;
const PARTITION_BYTES: usize = 1_000_000;
const GROWTH: [Shape; 2] = [
    Shape { partitions: 200, flushed: &[32_000; 19], unflushed: &[32_000] },
    Shape { partitions: 200, flushed: &[32_000; 199], unflushed: &[32_000] },
];

pub(crate) fn run(binary: &Path, scratch: &Scratch, rounds: u16) -> Result<()> {
    let mut broker = KafkaRig::stock(Release::V4_4).heap_mb(1024).folder(&scratch.new_dir()?).start()?;
    let mut client = broker.client()?;
    client.run(&format!("create bench {PARTITIONS}"))?;
    client.run(&format!("fill bench {PARTITIONS} none {} 1000 16384 1", PARTITIONS * PARTITION_BYTES))?;
    drop(client);
    compare_with_kafka(binary, &broker, rounds)?;
    broker.kill9()?;
    measure_growth(binary, scratch, broker.log_dir(), rounds)
}

fn compare_with_kafka(binary: &Path, broker: &KafkaRig, rounds: u16) -> Result<()> {
    // The shell's counters include those of a child that has ended.
    let mut report = Command::new("sh");
    report
        .args(["-c", r#""$0" disk --output json --properties "$1" && cat /proc/$$/io"#])
        .arg(binary)
        .arg(broker.properties());
    let mut peer = Command::new("java");
    // The flags of kafka-run-class.sh.
    peer.args(["-Xmx256M", "-server", "-XX:+UseG1GC", "-cp", &classpath()?, "org.apache.kafka.tools.LogDirsCommand"]);
    peer.args(["--describe", "--bootstrap-server", &broker.address()]);
    let [(ours, output), (theirs, listing)] = alternate([&mut report, &mut peer], rounds)?;
    ensure!(listing.contains(&format!("bench-{}", PARTITIONS - 1)), "kafka-log-dirs did not list every partition");
    let json: serde_json::Value = serde_json::from_str(output.lines().next().unwrap_or_default())?;
    ensure!(json["topics"][0]["partitions"] == PARTITIONS, "the report lacks partitions: {json}");
    let bytes = json["topics"][0]["bytes"].as_f64().context("the report has no size")?;
    let read: f64 = output.lines().find_map(|line| line.strip_prefix("rchar: ")).context("no read counter")?.parse()?;
    println!(
        "\n`disk` on {PARTITIONS} partitions, {:.0} MB: {ours:.0} ms; kafka-log-dirs {theirs:.0} ms, {:.1} x; read {:.0} kB, {:.3} %",
        bytes / 1e6,
        theirs / ours,
        read / 1e3,
        read * 100.0 / bytes
    );
    Ok(())
}

/// Every segment has expired, so none is skipped. The metadata is that of the real broker.
fn measure_growth(binary: &Path, scratch: &Scratch, real: &Path, rounds: u16) -> Result<()> {
    let mut tops = Vec::new();
    for shape in &GROWTH {
        let top = scratch.new_dir()?;
        let dir = top.join("logs");
        fs::create_dir(&dir)?;
        generate(shape, &dir)?;
        let ids = (0..shape.partitions).map(|partition| format!("bench-{partition}/partition.metadata"));
        for name in ids.chain(["meta.properties", "__cluster_metadata-0"].map(str::to_owned)) {
            copy(&real.join(&name), &dir.join(&name))?;
        }
        fs::write(top.join("server.properties"), "node.id=1\nlog.dirs=logs\nlog.retention.ms=1\n")?;
        tops.push(top);
    }
    for words in [&["disk"][..], &["disk", "free"]] {
        let [mut few, mut many] = [&tops[0], &tops[1]].map(|top| {
            let mut command = Command::new(binary);
            command.args(words).args(["--properties", "server.properties", "--state-dir", "state"]).current_dir(top);
            command
        });
        let [(few, _), (many, output)] = alternate([&mut few, &mut many], rounds)?;
        ensure!(
            output.contains("1.2 GiB has expired") || output.contains("40000 segments"),
            "not all expired: {output}"
        );
        println!(
            "`{}` on 4,000 and 40,000 segments: {few:.0} ms and {many:.0} ms, {:.1} x",
            words.join(" "),
            many / few
        );
    }
    Ok(())
}

/// The median milliseconds and the last output of each command, after one warm-up.
fn alternate(mut commands: [&mut Command; 2], rounds: u16) -> Result<[(f64, String); 2]> {
    let mut results = [(); 2].map(|()| (Vec::new(), String::new()));
    for round in 0..=rounds {
        for (command, (times, text)) in commands.iter_mut().zip(&mut results) {
            let started = Instant::now();
            let output = command.output()?;
            times.extend((round > 0).then(|| started.elapsed().as_secs_f64() * 1000.0));
            ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
            *text = String::from_utf8(output.stdout)?;
        }
    }
    Ok(results.map(|(times, text)| (median(times), text)))
}
