//! The help, and the hints for the mistakes of a first use.

use super::fixture::Terminal;

#[test]
fn short_help_fits_one_screen() {
    let terminal = Terminal::new();
    let commands =
        ["", "plan ", "show ", "apply ", "run ", "disk ", "recover ", "protect ", "audit ", "undo ", "doctor "];
    let screens = commands.map(|command| {
        let help = terminal.screen(&format!("{command}-h"), 0);
        assert!(help.lines().count() <= 24, "{help}");
        format!("$ trimtab {command}-h\n{help}")
    });
    insta::assert_snapshot!(screens.join("\n"));
    assert_eq!(terminal.screen("", 2), terminal.screen("-h", 0));
}

#[test]
fn long_help_and_man_pages_have_the_rest() {
    let terminal = Terminal::new();
    insta::assert_snapshot!(terminal.screen("--help", 0));
    terminal.screen("man .", 0);
    let man = std::fs::read_to_string(terminal.path("trimtab-plan.1")).unwrap();
    for text in [terminal.screen("plan --help", 0), terminal.screen("help plan", 0), man] {
        assert!(text.contains("sessions") && text.contains("tlsfirst"), "{text}");
    }
}

#[test]
fn unused_configuration_file_is_mentioned() {
    let terminal = Terminal::new();
    let mentions = |line| terminal.run(line, None).exits(0).err.contains("./trimtab.toml is not used");
    assert!(!mentions("config check"));
    std::fs::write(terminal.path("trimtab.toml"), "").unwrap();
    assert!(mentions("config check"));
    assert!(!mentions("config check --config trimtab.toml") && !mentions("keys new a.seed"));
}

#[test]
fn likely_mistakes_get_their_correction() {
    let terminal = Terminal::with_data("bookie/fixture.tar.zst");
    for (line, code, hint) in [
        ("protect list", 2, "`trimtab protect --list`"),
        ("protect list --by anna", 0, "`trimtab protect --list`"),
        ("disk /var/lib/kafka", 2, "`trimtab disk --log-dir DIR`"),
        ("disk --top 3 /var/lib/kafka", 2, "`trimtab disk --log-dir DIR`"),
        ("audit list -o json", 2, "--output json"),
        ("plan --snapshot after.jsonl.gz -o json", 0, "saves a file named \"json\""),
    ] {
        let err = terminal.run(line, None).exits(code).err;
        assert!(err.contains(hint), "{line}: {err}");
    }
    assert!(terminal.path("json").is_file());
}
