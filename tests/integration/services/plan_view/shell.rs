//! Runs command lines as an operator types or pastes them.

use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use trimtab_tests::trimtab::{CommandOutput, binary, in_terminal, spawn_command};

/// A home directory with `data`, and a terminal width of 80 columns.
pub(super) struct Shell(tempfile::TempDir);

impl Shell {
    pub(super) fn new() -> Shell {
        let shell = Shell(tempfile::tempdir().unwrap());
        symlink(binary(), shell.path("trimtab")).unwrap();
        symlink(concat!(env!("CARGO_MANIFEST_DIR"), "/data"), shell.path("data")).unwrap();
        shell
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", line]).current_dir(&self.0).stdin(Stdio::null()).env("COLUMNS", "80");
        command.env("PATH", format!("{}:{}", self.0.path().display(), std::env::var("PATH").unwrap()));
        command.env("TRIMTAB_STATE_DIR", self.path("state"));
        command
    }

    pub(super) fn run(&self, line: &str) -> CommandOutput {
        spawn_command(self.command(line)).wait()
    }

    pub(super) fn answer(&self, line: &str, keys: &str) -> CommandOutput {
        spawn_command(in_terminal(&self.command(&format!("exec {line}")), keys)).wait()
    }

    /// Runs the command with which `printed` ends.
    #[track_caller]
    pub(super) fn paste(&self, printed: &CommandOutput) -> CommandOutput {
        assert_eq!(printed.out.matches("\n  trimtab ").count(), 1, "{}", printed.out);
        self.run(&printed.out[printed.out.find("\n  trimtab ").unwrap()..])
    }
}

/// The output, if all of it fits 80 columns.
#[track_caller]
pub(super) fn fitting(out: &str) -> &str {
    assert_eq!(out.lines().find(|line| line.chars().count() > 80), None, "{out}");
    out
}

/// The words of the section "What would be lost".
#[track_caller]
pub(super) fn losses(out: &str) -> Vec<String> {
    let section = out.split_once("What would be lost").expect(out).1.split("\n\n").next().unwrap();
    section.split_whitespace().filter(|word| !["-", ":"].contains(word)).map(|word| word.replace('`', "")).collect()
}
