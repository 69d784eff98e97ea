//! What targets inherit, and the mistakes that are refused.

use serde_json::json;
use trimtab_tests::trimtab::spawn;

use super::Setup;

const THREE: &str = r#"
protect = ["shared/**"]
every = "1h"
follow.enabled = true
caps = { max_acts = 7, max_share = 0.25 }

[targets.east]
system = "jetstream"
caps.max_acts = 9
protect = ["own/**"]

[targets.prod]
system = "pulsar"
pulsar = { metadata = "zk://127.0.0.1:1", token_file = "prod.token" }
limits.metadata_rate = 50.0
protect = ["acme/**"]
rules = [{ name = "legal", match = ["legal/**"], action = "keep" }]

[targets.orphans]
system = "bookkeeper"
cluster = "prod"
"#;

#[test]
fn targets_inherit_defaults_and_protections_but_no_rules_or_credentials() {
    let setup = Setup::new(THREE);
    let args = ["config", "check", "--config", &setup.file];
    let checked = spawn(setup.folder.path(), &args, &[("TRIMTAB_TARGETS__EAST__EVERY", "5min")]).wait().exits(0).json();
    let [east, prod, orphans] = ["east", "prod", "orphans"].map(|name| &checked["targets"][name]);
    assert_eq!([&east["caps"]["max_acts"], &prod["caps"]["max_acts"]], [9, 7]);
    assert_eq!(east["caps"]["max_share"], 0.25);
    assert_ne!(east["every"], prod["every"]);
    assert_eq!([&east["follow"]["enabled"], &prod["follow"]["enabled"]], [false, true]);
    assert_eq!(east["protect"], json!(["shared/**", "own/**"]));
    assert_eq!((&east["rules"], &east["pulsar"]["token_file"]), (&json!([]), &json!(null)));
    assert_eq!(east["limits"]["metadata_rate"], 200.0);
    // The orphans of a cluster are under its rules, protections and rate limit.
    for key in ["pulsar", "rules", "protect", "limits"] {
        assert_eq!(orphans[key], prod[key], "{key}");
    }
    assert_eq!(orphans["protect"], json!(["shared/**", "acme/**"]));

    let explained = setup.run(&["config", "explain", "persistent://legal/hold/a"]).exits(0);
    assert_eq!(explained.json()["name"], "legal");
}

#[test]
fn a_target_s_protect_list_extends_the_default_list() {
    let setup = Setup::new("[targets.prod]\nsystem = 'pulsar'\nprotect = ['acme/**']");
    let explained = setup.run(&["config", "explain", "persistent://other/n/orders-DLQ"]).exits(0);
    assert!(explained.err.contains("is kept"), "{explained:?}");
}

#[test]
fn mistakes_name_the_target_and_the_key() {
    let pulsar = "[targets.prod]\nsystem = 'pulsar'\npulsar.metadata = 'zk://127.0.0.1:1'\n";
    let orphans = format!("{pulsar}[targets.o]\nsystem = 'bookkeeper'\n");
    for (text, expected) in [
        ("[targets]".to_owned(), "one section for each target"),
        ("[[targets]]\nsystem = 'pulsar'".to_owned(), "one section for each target"),
        ("[targets.a_b]\nsystem = 'pulsar'".to_owned(), "not a valid target name"),
        ("[targets.a]\nevery = '1h'".to_owned(), "targets.a: system is not set"),
        ("[targets.a]\nsystem = 'kafka'".to_owned(), "targets.a: system is \"kafka\""),
        (format!("{pulsar}[[rules]]\naction = 'keep'"), "move it to targets.NAME.rules"),
        (format!("{pulsar}[pulsar]\ntoken_file = 't'"), "move it to targets.NAME.pulsar"),
        (format!("{pulsar}nats.url = 'spawn'"), "targets.prod: nats is not a key of a target"),
        (format!("{pulsar}caps.max_act = 1"), "max_act"),
        (format!("{pulsar}pulsar.name = 'other'"), "pulsar.name is \"other\""),
        (format!("{pulsar}rules = [{{ target = 'prd', action = 'keep' }}]"), "would never apply"),
        (format!("{pulsar}cluster = 'prod'"), "cluster applies only"),
        (format!("{orphans}cluster = 'prd'"), "cluster is \"prd\""),
        (format!("{orphans}cluster = 'prod'\nrules = [{{ action = 'keep' }}]"), "move it to targets.prod.rules"),
        (format!("{orphans}pulsar.metadata = 'zk://localhost:1'"), "cluster is not set"),
        (format!("{orphans}pulsar.name = 'prod'"), "cluster is not set"),
        (format!("{orphans}pulsar = {{ name = 'x', metadata = 'zk://127.0.0.1:1' }}"), "has the metadata address"),
    ] {
        let refused = Setup::new(&text).run(&["config", "check"]).exits(2);
        assert!(refused.err.contains(expected), "{text}: {}", refused.err);
    }
}

#[test]
fn flags_for_one_cluster_need_one_target() {
    let setup = Setup::new(THREE);
    for (args, expected) in [
        (&["run", "--apply", "--token-file", "t"][..], "--token-file applies to one target"),
        (&["run", "--apply", "--target", "nort"], "its targets are east, orphans, prod"),
        (&["run", "--apply", "--target", "east", "--from", "zk://127.0.0.1:1"], "another system"),
        (&["snapshot", "-o", "unused"], "add --target"),
        (&["protect", "persistent://acme/a/b", "--by", "ops", "--target", "east"], "another system"),
    ] {
        let refused = setup.run(args).exits(2);
        assert!(refused.err.contains(expected), "{args:?}: {}", refused.err);
    }
}

#[test]
fn a_protection_reaches_every_cluster_and_is_removed_only_from_its_own() {
    let targets = ["jetstream", "west"].map(|name| format!("[targets.{name}]\nsystem = 'jetstream'\n")).concat();
    // A missing file of another target must not prevent a protection.
    let setup = Setup::new(&format!("{targets}[targets.prod]\nsystem = 'pulsar'\nclient_conf = 'missing.conf'"));
    let protect = |more: &[&str]| setup.run(&[&["protect", "jetstream://A/ORDERS"], more].concat());
    let stored = || setup.run(&["protect", "--list", "--output", "json"]).exits(0).json()["protected"].clone();
    let _ = protect(&["--by", "legal", "--target", "jetstream"]).exits(0);
    let refused = protect(&["--by", "legal", "--remove", "--target", "west"]);
    assert!(refused.code != 0 && refused.err.contains("belongs to target jetstream"), "{refused:?}");
    assert_eq!(stored().as_array().unwrap().len(), 1);

    let partly = protect(&["--by", "ops", "--until", "2099-01-01"]);
    assert!(partly.code != 0 && partly.err.contains("target jetstream: "), "{partly:?}");
    assert_eq!(stored().as_array().unwrap().len(), 2);
    assert!(protect(&["--by", "ops", "--remove"]).exits(2).err.contains("add --target"));

    // A name without a scheme is one entry, which any target can remove.
    let _ = setup.run(&["protect", "A/KEEP", "--by", "ops"]).exits(0);
    assert_eq!(stored().as_array().unwrap().len(), 3);
    let _ = setup.run(&["protect", "A/KEEP", "--by", "ops", "--remove", "--target", "west"]).exits(0);
    assert_eq!(stored().as_array().unwrap().len(), 2);
}
