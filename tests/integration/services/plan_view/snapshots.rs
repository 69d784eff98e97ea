//! Plans of the bundled snapshots.

use serde_json::Value;

use super::shell::{Shell, fitting, losses};
use crate::protections::cli::{actions, items, subject};

const PULSAR: &str = "trimtab plan --snapshot data/pulsar/metadata-small.jsonl.gz --now 2026-11-29T21:02:04.974Z";

#[test]
fn pulsar_plan_fits_a_screen_and_leads_to_every_action() {
    let shell = Shell::new();
    std::fs::write(shell.path("plan.json"), "another plan").unwrap();
    let planned = shell.run(&format!("{PULSAR} --topic-policies data/pulsar/topic-policies.json")).exits(0);
    insta::assert_snapshot!("pulsar", fitting(&planned.out));
    assert!(planned.out.lines().count() <= 40);

    let shown = shell.paste(&shell.paste(&planned).exits(0)).exits(0);
    assert_eq!(losses(&shown.out), losses(&planned.out));
    let plan: Value = serde_json::from_slice(&std::fs::read(shell.path("plan-2.json")).unwrap()).unwrap();
    for name in actions(&plan).into_iter().map(subject) {
        assert!(shown.out.contains(&format!("  {}\n", name.trim_start_matches("persistent://"))), "{name}");
    }
    let listed = |filter| {
        let shown = shell.run(&format!("cat plan-2.json | trimtab show /dev/stdin --output json {filter}")).exits(0);
        Vec::from_iter(items(&shown.json()).iter().map(subject))
    };
    assert_eq!(listed("").len(), items(&plan).len());
    assert_eq!((listed("bulk/n").len(), listed("bulk/n --kind consumer").len()), (40, 0));
    assert_eq!(listed("--kind expire-then-trim").len(), plan["totals"]["verdicts"]["expire-then-trim"]);
    assert_eq!(listed("'acme/live/idle?subscription=gone'"), ["persistent://acme/live/idle"]);
    let explained = shell
        .run("trimtab show plan-2.json acme/none/backlog 'acme/ttl/abandoned?subscription=gone' --explain")
        .exits(0);
    insta::assert_snapshot!("pulsar_explained", fitting(&explained.out));
}

#[test]
fn orphan_plan_leads_to_its_reasons() {
    let shell = Shell::new();
    let planned = shell.run(&format!("{PULSAR} --kind orphan"));
    insta::assert_snapshot!("orphans", fitting(&planned.out));
    assert!(shell.paste(&planned).exits(planned.code).out.contains("\nReasons:\n"));
}

#[test]
fn hedwig_plan_counts_the_discarded_messages() {
    let shell = Shell::new();
    let config =
        "system = 'hedwig'\nhedwig.region = 'local'\n[[rules]]\nstale_after = '30d'\ntrust = 'field'\ngrace = '0s'";
    std::fs::write(shell.path("rules.toml"), config).unwrap();
    let source = "--snapshot data/hedwig/metadata-small.jsonl.gz --now 2026-11-29T20:16:40.675Z";
    // One topic of the snapshot is damaged.
    let planned = shell.run(&format!("trimtab plan {source} --config rules.toml -o plan.json")).exits(4);
    insta::assert_snapshot!("hedwig", fitting(&planned.out));
    assert_eq!(losses(&shell.paste(&planned).exits(0).out), losses(&planned.out));
}

#[test]
fn plans_of_earlier_releases_are_shown() {
    for file in ["format-1/jetstream-plan.json", "format-2/sqlite-plan.json"] {
        let shown = Shell::new().run(&format!("trimtab show data/{file}")).exits(0).out;
        assert!(losses(&shown).contains(&"messages".to_owned()), "{shown}");
    }
}
