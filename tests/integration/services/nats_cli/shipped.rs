//! A server with the configuration that trimtab ships, and a user for each role.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use trimtab_tests::nats::{Builder, NatsRig, ROLES};
use trimtab_tests::process::Process;
use trimtab_tests::trimtab::{CommandOutput, binary, run, spawn_command, start_program};

/// The server, and the seeds of its users.
pub(crate) struct ShippedServer {
    pub(crate) rig: NatsRig,
    pub(crate) state: tempfile::TempDir,
    /// The build of trimtab that commands and workers use.
    pub(crate) program: PathBuf,
    keys: BTreeMap<&'static str, (String, String)>,
}

impl ShippedServer {
    pub(crate) fn new() -> ShippedServer {
        ShippedServer::with(NatsRig::builder())
    }

    pub(crate) fn with(server: Builder) -> ShippedServer {
        let state = tempfile::tempdir().expect("directory created");
        let keys: BTreeMap<_, _> =
            ROLES.iter().map(|role| (*role, new_key(state.path(), &format!("{role}.nkey")))).collect();
        let public: Vec<(&str, &str)> = keys.iter().map(|(role, (_, public))| (*role, public.as_str())).collect();
        let rig = server.shipped(&public).start().expect("nats-server with the shipped configuration");
        ShippedServer { rig, state, program: binary().to_owned(), keys }
    }

    /// Also creates the streams, consumers and buckets.
    pub(crate) fn set_up() -> ShippedServer {
        let shipped = ShippedServer::new();
        let _ = shipped.run("admin", &["nats", "setup"]).exits(0);
        shipped
    }

    pub(crate) fn state_dir(&self, name: &str) -> PathBuf {
        let directory = self.state.path().join(name);
        std::fs::create_dir_all(&directory).expect("directory created");
        directory
    }

    /// The file with a user's seed.
    pub(crate) fn seed(&self, role: &str) -> &str {
        &self.keys[role].0
    }

    /// The complete NATS settings of a role's process.
    fn env(&self, role: &str) -> Vec<(&'static str, String)> {
        vec![
            ("TRIMTAB_NATS__URL", self.rig.url()),
            ("TRIMTAB_NATS__CREATE", "false".to_owned()),
            ("TRIMTAB_NATS__NKEY_FILE", self.seed(role).to_owned()),
            ("TRIMTAB_NATS__INBOX_PREFIX", format!("_INBOX_{role}")),
        ]
    }

    /// Runs a command to completion as this role's user.
    pub(crate) fn run(&self, role: &str, args: &[&str]) -> CommandOutput {
        self.run_with_env(role, args, &[])
    }

    /// [`ShippedServer::run`] with more environment variables.
    pub(crate) fn run_with_env(&self, role: &str, args: &[&str], more: &[(&str, &str)]) -> CommandOutput {
        let mut command = Command::new(&self.program);
        command
            .args(args)
            .arg("--state-dir")
            .arg(self.state_dir(role))
            .envs(self.env(role))
            .envs(more.iter().copied())
            .stdin(Stdio::null());
        spawn_command(command).wait()
    }

    /// Starts a process of this role as its user, and waits until it runs.
    pub(crate) fn start(&self, role: &str, name: &str, args: &[&str]) -> Process {
        self.start_with_env(role, name, args, &[])
    }

    /// [`ShippedServer::start`] with more environment variables.
    pub(crate) fn start_with_env(&self, role: &str, name: &str, args: &[&str], more: &[(&str, &str)]) -> Process {
        let env = self.env(role);
        let env: Vec<_> = env.iter().map(|(name, value)| (*name, value.as_str())).chain(more.iter().copied()).collect();
        let log = self.state_dir(name).join(format!("{name}.log"));
        // Successive processes append to the same log.
        let runs = || std::fs::read_to_string(&log).unwrap_or_default().matches("\"running\"").count();
        let before = runs();
        let mut process = start_program(&self.program, name, &self.state_dir(name), args, &env).expect("started");
        process.wait_until(|| runs() > before).expect("process is running");
        process
    }

    pub(crate) async fn client(&self, role: &str) -> async_nats::Client {
        let seed = std::fs::read_to_string(self.seed(role)).expect("a seed");
        let options = async_nats::ConnectOptions::with_nkey(seed.trim().to_owned());
        options.custom_inbox_prefix(format!("_INBOX_{role}")).connect(self.rig.url()).await.expect("connected")
    }
}

/// Generates a key, and returns the path of its seed file and its public key.
pub(crate) fn new_key(directory: &Path, name: &str) -> (String, String) {
    let file = directory.join(name).display().to_string();
    let public = run(directory, &["keys", "new", &file]).exits(0).out.trim().to_owned();
    (file, public)
}
