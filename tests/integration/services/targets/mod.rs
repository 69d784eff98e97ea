//! Several named targets in one configuration.

mod config;
mod run;

use trimtab_tests::trimtab::{CommandOutput, run};

/// A state directory with a configuration file.
struct Setup {
    folder: tempfile::TempDir,
    file: String,
}

impl Setup {
    fn new(config: &str) -> Setup {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("trimtab.toml");
        std::fs::write(&file, config).unwrap();
        Setup { file: file.display().to_string(), folder }
    }

    fn run(&self, args: &[&str]) -> CommandOutput {
        run(self.folder.path(), &[args, &["--config", &self.file]].concat())
    }
}
