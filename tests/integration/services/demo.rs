//! The `demo` command, with and without a nats-server.

use std::net::TcpListener;
use std::process::Command;

use trimtab_tests::trimtab::{CommandOutput, binary, run, spawn};
use trimtab_tests::{cache, doc_commands};

/// Runs the demo for a user whose environment names their own bus, and checks that the demo leaves it alone.
fn run_demo(path: &str) -> CommandOutput {
    let directory = tempfile::tempdir().unwrap();
    let own_bus = TcpListener::bind("127.0.0.1:0").unwrap();
    own_bus.set_nonblocking(true).unwrap();
    let url = format!("nats://{}", own_bus.local_addr().unwrap());
    let ended = spawn(directory.path(), &["demo"], &[("PATH", path), ("COLUMNS", "80"), ("TRIMTAB_NATS__URL", &url)])
        .wait()
        .exits(0);
    assert!(own_bus.accept().is_err(), "the demo connected to the user's bus");
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0, "the demo wrote to the user's state directory");
    ended
}

fn assert_prints(ended: &CommandOutput, texts: &[&str]) {
    for text in texts {
        assert!(ended.out.contains(text), "{text:?} is not in\n{}", ended.out);
    }
}

#[test]
fn dry_run_needs_no_other_program_and_agrees_with_the_plan() {
    let data = concat!(env!("CARGO_MANIFEST_DIR"), "/data/pulsar");
    let (snapshot, policies) = (format!("{data}/metadata-small.jsonl.gz"), format!("{data}/topic-policies.json"));
    let source = ["--snapshot", &snapshot, "--topic-policies", &policies, "--now", "2026-11-29T21:02:04.974Z"];
    let directory = tempfile::tempdir().unwrap();
    let plan = run(directory.path(), &[&["plan", "--output", "json"][..], &source].concat()).json();
    let proposed = &plan["totals"]["proposed"];
    assert!(proposed["acts"].as_u64().unwrap() > 50, "{proposed}");

    let ended = run_demo("");
    assert_eq!(ended.err, "", "the workers' logs are hidden");
    let found = format!("found {} topics with {} expired ledgers", proposed["acts"], proposed["ledgers"]);
    let recorded = format!("recorded {} outcomes", proposed["acts"]);
    assert_prints(&ended, &["dry run", "embedded bus", &found, &recorded, "nats-server is not on PATH"]);

    let (_, sample) = doc_commands::blocks(&doc_commands::read("README.md"), "text").remove(0);
    assert_prints(&ended, &sample.lines().map(str::trim).collect::<Vec<_>>());
}

#[test]
fn closed_standard_output_does_not_fail_the_command() {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let output = Command::new(binary()).arg("demo").env("PATH", "").stdout(writer).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
#[ignore = "needs nats-server"]
fn live_part_frees_the_stream_and_keeps_the_consumer() {
    let ended = run_demo(&cache::path_with_nats_server().unwrap());
    let steps = ["1980 messages", "1 action would free", "1 done, 0 pending", "and holds 0 messages", "consume"];
    assert_prints(&ended, &steps);
    assert_prints(&ended, &["Part 1: a dry run", "receives 3 of 3 new messages"]);
}
