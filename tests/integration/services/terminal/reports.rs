//! `disk`, `recover --check` and `doctor`.

use super::fixture::Terminal;

#[test]
fn bookie_disk() {
    let terminal = Terminal::with_data("bookie/fixture.tar.zst");
    let line = "disk --ledger-dir b1/ledgers --snapshot after.jsonl.gz";
    let screen = terminal.screen(line, 0);
    // The part before this table depends on the volume of this host.
    insta::assert_snapshot!(screen[screen.find(" CAUSE").unwrap()..]);
    assert!(terminal.run(line, None).out.lines().next().unwrap().ends_with("dead (deleted) data."));
    assert_eq!(terminal.run(&format!("{line} --output json"), Some("80")).out.lines().count(), 1);
}

#[test]
fn recovery_check() {
    let terminal = Terminal::with_data("kafka/unclean-small.tar.zst");
    let segment = terminal.path("unclean-small/lab-plain-0-0/00000000000000000217.log");
    let mut bytes = std::fs::read(&segment).unwrap();
    bytes[12_000] ^= 4;
    std::fs::write(segment, bytes).unwrap();
    let screen = terminal.screen("recover unclean-small --check", 0);
    // The duration follows, and progress lines on a slow machine.
    insta::assert_snapshot!(screen.split_inclusive("would succeed").next().unwrap());

    let wrong = terminal.run("recover unclean-small/lab-plain-0-0 --check", None).exits(4);
    let message =
        "trimtab: refused unclean-small/lab-plain-0-0: this is a partition directory, not a log dir; give its parent\n";
    assert!(wrong.out.is_empty() && wrong.err.ends_with(message), "{wrong:?}");
}

#[test]
fn doctor_without_a_target() {
    let screen = Terminal::new().screen("doctor", 1);
    // The state directory and its free space vary.
    insta::assert_snapshot!(screen[screen.find("\ntargets").unwrap() + 1..]);
}

#[test]
fn error_is_wrapped_only_for_a_terminal() {
    let terminal = Terminal::new();
    assert_eq!(terminal.screen("dead list", 2).lines().count(), 2);
    assert_eq!(terminal.run("dead list", None).err.lines().count(), 1);
}
