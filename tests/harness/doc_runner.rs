//! Runs the commands that [`crate::doc_commands`] extracts from the documentation.

use std::collections::HashMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::http;
use crate::ports::Port;
use crate::process::Process;
use crate::trimtab::{CommandOutput, binary, in_terminal, spawn_command, start};

/// Runs a page's commands as a reader would. Long-running commands stay in the background while later ones run.
pub struct DocCommandRunner {
    state: PathBuf,
    substitutions: Vec<(String, String)>,
    env: Vec<(String, String)>,
    allowed_codes: Vec<i32>,
    one_at_a_time: bool,
    keys: HashMap<String, String>,
    background: Vec<Process>,
    ports: Vec<Port>,
}

impl DocCommandRunner {
    /// Creates a runner that uses `state` as the working and state directory of every command.
    pub fn new(state: &Path) -> DocCommandRunner {
        DocCommandRunner {
            state: state.to_owned(),
            substitutions: Vec::new(),
            env: Vec::new(),
            allowed_codes: vec![0],
            one_at_a_time: false,
            keys: HashMap::new(),
            background: Vec::new(),
            ports: Vec::new(),
        }
    }

    /// Replaces a placeholder in the commands' arguments.
    #[must_use]
    pub fn substitute(mut self, placeholder: &str, value: &str) -> DocCommandRunner {
        self.substitutions.push((placeholder.to_owned(), value.to_owned()));
        self
    }

    /// Sets an environment variable for every command.
    #[must_use]
    pub fn env(mut self, name: &str, value: &str) -> DocCommandRunner {
        self.env.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Sets the configuration file of every command.
    ///
    /// # Panics
    /// If it cannot be written.
    #[must_use]
    pub fn config(self, text: &str) -> DocCommandRunner {
        let path = self.state.join("typist.toml");
        std::fs::write(&path, text).expect("writing the configuration");
        self.env("TRIMTAB_CONFIG", &path.display().to_string())
    }

    /// Accepts these exit codes in addition to 0.
    #[must_use]
    pub fn allow(mut self, codes: &[i32]) -> DocCommandRunner {
        self.allowed_codes.extend(codes);
        self
    }

    /// Stops each long-running command before the next starts, for pages whose commands need the state directory
    /// exclusively.
    #[must_use]
    pub fn one_at_a_time(mut self) -> DocCommandRunner {
        self.one_at_a_time = true;
        self
    }

    /// Runs the commands in order, then stops the long-running ones.
    ///
    /// # Panics
    /// If there are no commands, or one exits with an unexpected code or is not ready in time.
    pub fn run_all(&mut self, commands: &[Vec<String>]) {
        self.run_without_stopping(commands);
        self.stop();
    }

    /// [`DocCommandRunner::run_all`], except that the long-running commands run until the runner is dropped. Returns
    /// the output of the others.
    ///
    /// # Panics
    /// As [`DocCommandRunner::run_all`].
    pub fn run_without_stopping(&mut self, commands: &[Vec<String>]) -> Vec<CommandOutput> {
        assert!(!commands.is_empty(), "no commands to run");
        commands.iter().filter_map(|command| self.run_one(command)).collect()
    }

    fn run_one(&mut self, command: &[String]) -> Option<CommandOutput> {
        let args = self.substitute_args(command);
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        if is_long_running(&args) {
            self.start(&args);
            if self.one_at_a_time {
                self.stop();
            }
            return None;
        }
        let mut command = Command::new(binary());
        command.args(&args).current_dir(&self.state).envs(self.env.iter().cloned());
        if !args.contains(&"--state-dir") {
            command.arg("--state-dir").arg(&self.state);
        }
        if args[0] == "apply" {
            command = in_terminal(&command, "yes\n");
        }
        // Accept the default at every other prompt.
        let answers = self.state.join("answers");
        std::fs::write(&answers, "\n".repeat(50)).expect("writing the answers");
        command.stdin(File::open(&answers).expect("opening the answers"));
        let output = spawn_command(command).wait();
        assert!(self.allowed_codes.contains(&output.code), "{args:?}: {output:?}");
        self.remember_key(&args, &output);
        Some(output)
    }

    fn substitute_args(&self, command: &[String]) -> Vec<String> {
        let mut previous = String::new();
        let mut all = Vec::new();
        for word in command {
            // `--trust-ROLE KEY` takes the public key that was generated for that role.
            let key = previous.strip_prefix("--trust-").filter(|_| word == "KEY").and_then(|role| self.keys.get(role));
            let substitute = |word: String, (placeholder, value): &(String, String)| word.replace(placeholder, value);
            all.push(key.cloned().unwrap_or_else(|| self.substitutions.iter().fold(word.clone(), substitute)));
            previous.clone_from(word);
        }
        all
    }

    fn remember_key(&mut self, args: &[&str], output: &CommandOutput) {
        if let ["keys", "new", file] = args
            && let Some(role) = file.strip_suffix(".seed")
        {
            self.keys.insert(role.to_owned(), output.out.trim().to_owned());
        }
    }

    fn start(&mut self, args: &[&str]) {
        let port = Port::take().expect("reserving a port");
        let address = port.address();
        // Use a reserved port instead of the documented one.
        let mut args: Vec<&str> = args.to_vec();
        match args.iter().position(|arg| *arg == "--http") {
            Some(at) => args[at + 1] = &address,
            None => args.extend(["--http", &address]),
        }
        let env: Vec<(&str, &str)> = self.env.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        let name = format!("typed-{}", self.background.len());
        let mut process = start(&name, &self.state, &args, &env).expect("starting the command");
        let livez = format!("http://{address}/livez");
        let is_live = || http::request("GET", &livez, None, None).is_ok_and(|reply| reply.status == 200);
        process.wait_until(is_live).unwrap_or_else(|e| panic!("{args:?}: {e}"));
        self.background.push(process);
        self.ports.push(port);
    }

    fn stop(&mut self) {
        for mut process in self.background.drain(..) {
            let status = process.stop().expect("stopping the command");
            assert!(status.success(), "{status}: {}", process.tail());
        }
        self.ports.clear();
    }
}

/// Whether a command runs until it is stopped.
fn is_long_running(args: &[&str]) -> bool {
    match args {
        ["scanner" | "decider" | "executor" | "recovery" | "console", ..] | ["audit", "run", ..] => true,
        ["run", ..] => args.contains(&"--every"),
        _ => false,
    }
}
