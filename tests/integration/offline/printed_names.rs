//! Feeds the names that trimtab prints back to its commands.

use std::collections::BTreeSet;

use trimtab_tests::trimtab::{CommandOutput, run};

const PULSAR: &[&str] = &["--snapshot", concat!(env!("CARGO_MANIFEST_DIR"), "/data/pulsar/metadata-small.jsonl.gz")];
const ORPHANS: &[&str] = &[PULSAR[0], PULSAR[1], "--kind", "orphan"];
const HEDWIG: &[&str] = &["--snapshot", concat!(env!("CARGO_MANIFEST_DIR"), "/data/hedwig/metadata-small.jsonl.gz")];

fn plan(source: &[&str], args: &[&str]) -> CommandOutput {
    run(tempfile::tempdir().unwrap().path(), &[&["plan", "--output", "json"], source, args].concat())
}

#[track_caller]
fn subjects(plan: &CommandOutput) -> BTreeSet<String> {
    plan.json()["items"].as_array().unwrap().iter().map(|item| item["subject"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn every_scope_flag_shows_the_named_resource() {
    let pulsar = [
        ("persistent://acme/live/idle?subscription=gone", "persistent://acme/live/idle"),
        ("acme/expiry/abandoned?subscription=gone", "persistent://acme/expiry/abandoned"),
        ("acme/week", "persistent://acme/week/"),
        ("public", "persistent://public/"),
        ("acme/parts/p", "persistent://acme/parts/p-partition-"),
        ("acme/names/a b", "persistent://acme/names/a b"),
        ("oldprop/lab/oldns/legacy", "persistent://oldprop/lab/oldns/legacy"),
    ];
    let hedwig = [("local", "hedwig://local/"), ("local/t01-idle?subscription=idle", "hedwig://local/t01-idle")];
    for (source, cases) in [(PULSAR, &pulsar[..]), (HEDWIG, &hedwig), (ORPHANS, &[("ledger/457", "ledger/457")])] {
        let all = subjects(&plan(source, &["--explain"]));
        for (name, prefix) in cases {
            let expected = BTreeSet::from_iter(all.iter().filter(|subject| subject.starts_with(prefix)).cloned());
            assert!(!expected.is_empty(), "{name}");
            for flag in [&[][..], &["--topic"], &["--namespace"], &["--include"]] {
                let shown = plan(source, &[&["--explain"], flag, &[*name]].concat());
                assert_eq!(subjects(&shown), expected, "{flag:?} {name}");
                assert!(!shown.err.contains("matched no"), "{flag:?} {name}: {}", shown.err);
            }
        }
    }
}

#[test]
fn a_command_that_acts_never_widens_a_name() {
    let state = tempfile::tempdir().unwrap();
    let file = state.path().join("plan.json");
    let subscriber = "acme/week/abandoned?subscription=gone";
    for (given, [flag, name]) in [
        (["--topic", subscriber], ["--topic", "acme/week/abandoned"]),
        (["--include", subscriber], ["--include", "acme/week/abandoned"]),
        (["--topic", "acme/week/"], ["--namespace", "acme/week"]),
        (["--namespace", "public"], ["--tenant", "public"]),
    ] {
        let save = [&["plan", "-o", file.to_str().unwrap()], PULSAR].concat();
        for command in [&save[..], &["run", "--apply"], &["scan"]] {
            let refused = run(state.path(), &[command, &given].concat()).exits(2);
            let message = Vec::from_iter(refused.err.split_whitespace()).join(" ");
            assert!(message.contains(&format!("{flag} '{name}'")) && !file.exists(), "{refused:?}");
        }
        let _ = run(state.path(), &[&save[..], &[flag, name]].concat());
        std::fs::remove_file(&file).unwrap();
    }
    let _ = plan(PULSAR, &["--topic", "acme//t"]).exits(1);
    let _ = plan(PULSAR, &["--explain", subscriber, "-o", file.to_str().unwrap()]).exits(2);
}

#[test]
fn reasons_use_human_units_and_terms() {
    let config = tempfile::NamedTempFile::new().unwrap();
    let rules = "[[rules]]\nmatch = ['acme/week/caught-up']\nmin_reclaim = '1GiB'\n[[rules]]\nstale_after = '1h'\ntrust = 'field'";
    std::fs::write(&config, rules).unwrap();
    let mut text = String::new();
    for source in [PULSAR, HEDWIG, ORPHANS] {
        let plan = plan(source, &["--explain", "--config", config.path().to_str().unwrap()]).json();
        for reason in plan["items"].as_array().unwrap().iter().flat_map(|item| item["reasons"].as_array().unwrap()) {
            let says = reason["says"].as_str().unwrap();
            let words = Vec::from_iter(says.split([' ', ',', ';', '(', ')']));
            let is_raw = |pair: &[&str]| pair[0].parse::<u64>().is_ok() && ["s", "min", "bytes"].contains(&pair[1]);
            assert!(!words.windows(2).any(is_raw) && !says.contains("rules[") && !says.contains(":-1"), "{says}");
            text += says;
        }
    }
    for phrase in [
        "grace period of 1 day",
        "1 hour from rule 2",
        "rule 1 sets min_reclaim to 1.0 GiB",
        "has acknowledged nothing in ledger",
        "(namespace retention: 7 days)",
    ] {
        assert!(text.contains(phrase), "{phrase}");
    }
}
