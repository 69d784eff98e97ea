//! `protect --export` and `--import`.

use serde_json::{Value, json};

use super::{ACCEPT, memory_file};
use crate::protections::cli::{Cli, Store};

fn import(cli: &Cli, code: i32, text: &str) -> trimtab_tests::trimtab::CommandOutput {
    std::fs::write(cli.path("in.json"), text).unwrap();
    cli.expect_exit(code, &["protect", "--import", &cli.path("in.json"), "--by", "anna"])
}

fn file_with(protections: &[Value]) -> String {
    json!({ "format": "trimtab.protections.v1", "protections": protections }).to_string()
}

fn entry(subject: &str, until_ms: Option<i64>) -> Value {
    json!({ "target": "pulsar", "subject": subject, "by": "legal", "until_ms": until_ms })
}

#[test]
fn import_shortens_nothing_and_is_audited() {
    let (cli, end) = (Cli::new(Store::Sqlite, ""), Some(32_000_000_000_000));
    cli.protect("a");
    let text = file_with(&[entry("a", end), entry("b", None), entry("b", end), entry("c", Some(1))]);
    assert_eq!(
        import(&cli, 0, &format!("\u{feff}{text}")).json(),
        json!({ "imported": 1, "present": 2, "expired": 1 })
    );
    let listed = cli.succeed(&["protect", "--list"]).json();
    assert_eq!(listed["protected"], json!([{ "subject": "a", "by": "legal" }, { "subject": "b", "by": "legal" }]));
    assert_eq!(std::fs::read_to_string(cli.state().join("audit/protect.jsonl")).unwrap().matches("anna").count(), 2);
}

#[test]
fn invalid_import_changes_nothing() {
    let cli = Cli::new(Store::Sqlite, "");
    for (key, value) in [("target", "a/b"), ("subject", " "), ("by", ""), ("until_ms", "soon"), ("untill", "x")] {
        let mut bad = entry("b", None);
        bad[key] = value.into();
        import(&cli, 2, &file_with(&[entry("a", None), bad]));
    }
    for text in ["", "{}", &file_with(&[]).replace("v1", "v2")] {
        import(&cli, 2, text);
    }
    for flags in
        [&["--accept"][..], &["--accept", "--by", " "], &["a", "--accept", "--by", "x"], &["--export", "-", "--list"]]
    {
        cli.expect_exit(2, &[&["protect"], flags].concat());
    }
    assert!(cli.list_stored("protected").is_empty());
}

#[test]
fn export_replaces_only_an_export_that_it_supersedes() {
    let (cli, fresh) = (Cli::new(Store::Sqlite, "# kept"), Cli::new(Store::Sqlite, ""));
    let file = cli.path("export.json");
    let export = ["protect", "--export", &file];
    ["a", "b"].into_iter().for_each(|name| cli.protect(name));
    cli.succeed(&export);
    cli.succeed(&["protect", "a", "--by", "legal", "--remove"]);
    cli.succeed(&["protect", "b", "--by", "legal", "--until", "2999-01-01"]);
    cli.succeed(&export);
    cli.expect_exit(2, &["protect", "--export", &cli.config_file()]);
    fresh.expect_exit(1, &export);
    fresh.succeed(&["protect", "--import", &file, "--by", "anna"]);
    assert_eq!(fresh.succeed(&["protect", "--list"]).json(), cli.succeed(&["protect", "--list"]).json());
}

#[test]
fn damaged_memory_is_reported_and_does_not_prevent_protecting() {
    let cli = Cli::new(Store::Sqlite, "");
    cli.protect("a");
    let file = memory_file(&cli.state());
    std::fs::write(&file, "{").unwrap();
    cli.protect("b");
    assert!(cli.expect_exit(4, &["status"]).out.contains(&file));
    cli.expect_exit(1, ACCEPT);
    std::fs::remove_file(file).unwrap();
    cli.succeed(&["status"]);
}
