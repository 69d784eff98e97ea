//! Runs the commands that [`crate::book`] extracts from the documentation.

use std::collections::HashMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::http;
use crate::ports::Port;
use crate::process::Process;
use crate::trimtab::{Ended, begin_as, binary, start};

/// Who types. What goes on until it is stopped goes on beside the later commands of the page, as it would for a reader.
pub struct Typist {
    state: PathBuf,
    fills: Vec<(String, String)>,
    env: Vec<(String, String)>,
    allowed: Vec<i32>,
    alone: bool,
    keys: HashMap<String, String>,
    going: Vec<Process>,
    ports: Vec<Port>,
}

impl Typist {
    /// In this folder, which is the state folder of everything that is typed as well.
    pub fn new(state: &Path) -> Typist {
        Typist {
            state: state.to_owned(),
            fills: Vec::new(),
            env: Vec::new(),
            allowed: vec![0],
            alone: false,
            keys: HashMap::new(),
            going: Vec::new(),
            ports: Vec::new(),
        }
    }

    /// What is typed in the place of what stands for something of the reader's.
    #[must_use]
    pub fn fill(mut self, what: &str, with: &str) -> Typist {
        self.fills.push((what.to_owned(), with.to_owned()));
        self
    }

    /// A variable of the environment of all that is typed.
    #[must_use]
    pub fn env(mut self, name: &str, value: &str) -> Typist {
        self.env.push((name.to_owned(), value.to_owned()));
        self
    }

    /// A configuration for all that is typed.
    ///
    /// # Panics
    /// When it cannot be written.
    #[must_use]
    pub fn config(self, text: &str) -> Typist {
        let path = self.state.join("typist.toml");
        std::fs::write(&path, text).expect("a configuration");
        self.env("TRIMTAB_CONFIG", &path.display().to_string())
    }

    /// Exit codes that are all right, besides 0.
    #[must_use]
    pub fn allow(mut self, codes: &[i32]) -> Typist {
        self.allowed.extend(codes);
        self
    }

    /// What goes on is stopped before the next command: of a page whose commands each need the state folder for themselves.
    #[must_use]
    pub fn one_at_a_time(mut self) -> Typist {
        self.alone = true;
        self
    }

    /// Types all of these commands, and stops what went on.
    ///
    /// # Panics
    /// When there are none, or one does not end as it should or is not ready in time.
    pub fn types(&mut self, commands: &[Vec<String>]) {
        assert!(!commands.is_empty(), "nothing to type");
        for command in commands {
            self.types_one(command);
        }
        self.stop();
    }

    fn types_one(&mut self, command: &[String]) {
        let args = self.filled(command);
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        if goes_on(&args) {
            self.start(&args);
            if self.alone {
                self.stop();
            }
            return;
        }
        let mut command = Command::new(binary());
        command.args(&args).current_dir(&self.state).envs(self.env.iter().cloned());
        if !args.contains(&"--state-dir") {
            command.arg("--state-dir").arg(&self.state);
        }
        // Whatever it asks is answered with a new line: as it proposes.
        let answers = self.state.join("answers");
        std::fs::write(&answers, "\n".repeat(50)).expect("answers");
        command.stdin(File::open(&answers).expect("answers"));
        let ended = begin_as(command).wait();
        assert!(self.allowed.contains(&ended.code), "{args:?}: {ended:?}");
        self.remember_key(&args, &ended);
    }

    fn filled(&self, command: &[String]) -> Vec<String> {
        let mut before = String::new();
        let mut all = Vec::new();
        for word in command {
            // The public half of the key that this process is told to trust.
            let key = before.strip_prefix("--trust-").filter(|_| word == "KEY").and_then(|of| self.keys.get(of));
            let fill = |word: String, (what, with): &(String, String)| word.replace(what, with);
            all.push(key.cloned().unwrap_or_else(|| self.fills.iter().fold(word.clone(), fill)));
            before.clone_from(word);
        }
        all
    }

    fn remember_key(&mut self, args: &[&str], ended: &Ended) {
        if let ["keys", "new", file] = args
            && let Some(of) = file.strip_suffix(".seed")
        {
            self.keys.insert(of.to_owned(), ended.out.trim().to_owned());
        }
    }

    fn start(&mut self, args: &[&str]) {
        let port = Port::take().expect("a port");
        let address = port.address();
        // A port of its own instead of the usual one.
        let mut args: Vec<&str> = args.to_vec();
        match args.iter().position(|arg| *arg == "--http") {
            Some(at) => args[at + 1] = &address,
            None => args.extend(["--http", &address]),
        }
        let env: Vec<(&str, &str)> = self.env.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        let name = format!("typed-{}", self.going.len());
        let mut process = start(&name, &self.state, &args, &env).expect("started");
        let alive = format!("http://{address}/livez");
        let lives = || http::request("GET", &alive, None, None).is_ok_and(|reply| reply.status == 200);
        process.wait_until(Duration::from_secs(60), lives).unwrap_or_else(|e| panic!("{args:?}: {e}"));
        self.going.push(process);
        self.ports.push(port);
    }

    fn stop(&mut self) {
        for mut process in self.going.drain(..) {
            let status = process.stop().expect("stopped");
            assert!(status.success(), "{status}: {}", process.tail());
        }
        self.ports.clear();
    }
}

/// Whether a command goes on until it is told to stop.
fn goes_on(args: &[&str]) -> bool {
    match args {
        ["scanner" | "decider" | "executor" | "recovery" | "console", ..] | ["audit", "run", ..] => true,
        ["run", ..] => args.contains(&"--every"),
        _ => false,
    }
}
