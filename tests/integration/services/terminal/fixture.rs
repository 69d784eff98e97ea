//! Runs commands in an empty directory, so that their paths are short and the same in every run.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use trimtab_tests::trimtab::{CommandOutput, binary, spawn_command};

pub(super) struct Terminal(tempfile::TempDir);

impl Terminal {
    pub(super) fn new() -> Terminal {
        Terminal(tempfile::tempdir().unwrap())
    }

    /// Unpacks an archive of `tests/data`. The directory is also the state directory.
    pub(super) fn with_data(archive: &str) -> Terminal {
        let (terminal, archive) = (Terminal::new(), Path::new(env!("CARGO_MANIFEST_DIR")).join("data").join(archive));
        let status =
            Command::new("tar").args(["--no-same-owner", "-xSf"]).arg(archive).current_dir(&terminal.0).status();
        assert!(status.unwrap().success());
        terminal
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(super) fn run(&self, line: &str, columns: Option<&str>) -> CommandOutput {
        let mut command = Command::new(binary());
        command.args(line.split_whitespace()).current_dir(&self.0).stdin(Stdio::null());
        command.env("TRIMTAB_STATE_DIR", self.0.path()).envs(columns.map(|columns| ("COLUMNS", columns)));
        spawn_command(command).wait()
    }

    /// Standard output and then standard error. Checks the exit code, and that every line fits.
    #[track_caller]
    pub(super) fn screen(&self, line: &str, code: i32) -> String {
        let ended = self.run(line, Some("80")).exits(code);
        let text = ended.out + &ended.err;
        let fits = |line: &str| line.chars().count() <= 80 || line.contains(self.0.path().to_str().unwrap());
        assert!(text.lines().all(fits), "{text}");
        text
    }
}
