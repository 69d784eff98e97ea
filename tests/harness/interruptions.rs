//! Interrupts one action at every moment, with a protection and with a signal.
//!
//! The target is reached through the proxies of a [`Tripwire`]. An interrupted action must lose nothing, so the same
//! resource serves for the next moment. The last moment is the change itself, which a signal must not cut short.

use std::path::{Path, PathBuf};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use serde_json::Value;

use crate::eventually;
use crate::process::Process;
use crate::proxy::{Action, Hook, Message, Proxy};
use crate::trimtab::{CommandOutput, run, start};

/// What a proxy carries.
#[derive(Clone, Copy)]
pub enum Protocol {
    /// The ZooKeeper client protocol.
    ZooKeeper,
    /// A broker's admin API.
    PulsarAdmin,
    /// The JetStream API.
    Nats,
    /// A hub's protocol.
    Hedwig,
}

impl Protocol {
    /// For a request that an action waits for: what it asks, and whether it is the change or follows it.
    fn classify(self, message: Message<'_>) -> Option<(Vec<u8>, bool)> {
        const PING: [u8; 4] = [0, 0, 0, 11];
        const TRANSACTION: [u8; 4] = [0, 0, 0, 14];
        let text = String::from_utf8_lossy(message.bytes);
        let named = |name: &str, changes: &[&str]| (name.into(), changes.iter().any(|part| name.contains(part)));
        match self {
            Protocol::ZooKeeper => {
                let request = message.bytes.get(8..).filter(|request| !request.starts_with(&PING))?;
                Some((request.to_vec(), request.starts_with(&TRANSACTION)))
            }
            // `internalStats` is the first request after a change in the binary protocol.
            Protocol::PulsarAdmin => Some(named(text.split_once(" HTTP/1.1")?.0, &["POST ", "/internalStats"])),
            Protocol::Nats => {
                Some(named(text.split_once("PUB $JS.API")?.1.split(' ').next()?, &[".RESET.", ".DELETE.", ".PURGE."]))
            }
            Protocol::Hedwig => Some((message.bytes.to_vec(), message.number > 0)),
        }
    }
}

struct Armed {
    state: PathBuf,
    earlier_intents: usize,
    requests_to_pass: usize,
    previous: Vec<u8>,
    /// Gets whether the request is the change, and a sender that releases it when dropped.
    tripped: Sender<(bool, Sender<()>)>,
}

/// Holds a chosen request after an action's intent. Repeats of one request count once.
#[derive(Clone, Default)]
pub struct Tripwire {
    armed: Arc<Mutex<Option<Armed>>>,
    only: Option<&'static [&'static str]>,
    early: Option<&'static str>,
}

impl Tripwire {
    /// Holds only the change and the requests that contain one of `parts`, which shortens a sweep.
    pub fn only(parts: &'static [&'static str]) -> Tripwire {
        Tripwire { only: Some(parts), ..Tripwire::default() }
    }

    /// Also holds the requests before the intent that contain `part`, for an action whose change directly follows it.
    pub fn also_before_intent(part: &'static str) -> Tripwire {
        Tripwire { early: Some(part), ..Tripwire::default() }
    }

    /// Starts a proxy for `host:port`.
    pub fn proxy(&self, protocol: Protocol, target: &str) -> Result<Proxy> {
        let tripwire = self.clone();
        Proxy::with_hook(target, move || (tripwire.clone(), protocol))
    }

    fn lock(&self) -> MutexGuard<'_, Option<Armed>> {
        self.armed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Hook for (Tripwire, Protocol) {
    fn on_message(&self, message: Message<'_>) -> Action {
        let Some((request, is_change)) = self.1.classify(message).filter(|_| message.from_client) else {
            return Action::Pass;
        };
        let text = String::from_utf8_lossy(&request);
        if !is_change && self.0.only.is_some_and(|parts| !parts.iter().any(|part| text.contains(part))) {
            return Action::Pass;
        }
        let is_early = self.0.early.is_some_and(|part| text.contains(part));
        let armed = self.0.lock().take_if(|armed| {
            if (!is_early && count_intents(&armed.state) == armed.earlier_intents) || armed.previous == request {
                return false;
            }
            let is_chosen = armed.requests_to_pass == 0;
            (armed.previous, armed.requests_to_pass) = (request, armed.requests_to_pass.saturating_sub(1));
            is_chosen || is_change
        });
        if let Some(armed) = armed {
            let (release, released) = channel();
            let _ = armed.tripped.send((is_change, release));
            let _ = released.recv();
        }
        Action::Pass
    }
}

/// The number of intents in the executor's audit log.
pub fn count_intents(state: &Path) -> usize {
    let log = std::fs::read_to_string(state.join("audit/executor.jsonl")).unwrap_or_default();
    log.matches(r#""kind":"intent""#).count()
}

/// Sends SIGINT and waits until the process has noticed it.
pub fn interrupt(process: &mut Process) -> Result<()> {
    process.signal(Signal::INT)?;
    eventually!("the signal is handled", !process.is_running() || process.tail().contains("stopping: "), |seen| *seen);
    Ok(())
}

/// Waits for a process to end. Returns its exit code and all its output.
pub fn finish(mut process: Process) -> Result<(Option<i32>, String)> {
    eventually!("the command ends", process.is_running(), |running| !*running);
    let output = std::fs::read_to_string(process.log())?;
    std::fs::remove_file(process.log())?;
    Ok((process.stop()?.code(), output))
}

/// An installation whose plan has exactly one action.
pub struct Sweep<'a> {
    /// Its proxies are the addresses in `config`.
    pub tripwire: &'a Tripwire,
    /// The configuration.
    pub config: &'a str,
    /// The options that limit a plan to the resource.
    pub scope: &'a [&'a str],
    /// The name to protect.
    pub name: &'a str,
    /// Whether the resource has all its data.
    pub has_data: &'a dyn Fn() -> bool,
    /// Whether the resource is neither paused nor loaded.
    pub is_released: &'a dyn Fn() -> bool,
}

impl Sweep<'_> {
    /// Ends with the action executed.
    pub fn run(&self) -> Result<()> {
        let directory = tempfile::tempdir()?;
        let state = directory.path();
        let [config, plan_file] = ["config.toml", "plan.json"].map(|name| state.join(name).display().to_string());
        std::fs::write(&config, self.config)?;
        let options = ["--config", &config, "--output", "json"];
        let succeed = |args: &[&str]| -> CommandOutput { run(state, &[args, &options].concat()).exits(0) };
        let plan = |more: &[&str]| succeed(&[&["plan"], more, self.scope].concat()).json();
        let plan_until_due = || {
            eventually!("one action", plan(&["--remember", "-o", &plan_file]), |plan| count_actions(plan) == 1);
        };
        let protect = |more: &[&str]| drop(succeed(&[&["protect", self.name, "--by", "legal"], more].concat()));
        let apply = || start("apply", state, &[&["apply", &plan_file][..], &options].concat(), &[]);

        plan_until_due();
        protect(&[]);
        ensure!(count_actions(&plan(&[])) == 0, "{} is planned although it is protected", self.name);
        self.check_skipped(apply()?, "protected", true).context("before apply")?;
        protect(&["--remove"]);
        for (step, reason) in (0..).flat_map(|step| [(step, "protected"), (step, "cancelled")]) {
            plan_until_due();
            let (tripped, trips) = channel();
            let earlier_intents = count_intents(state);
            *self.tripwire.lock() = Some(Armed {
                state: state.to_owned(),
                earlier_intents,
                requests_to_pass: step,
                previous: Vec::new(),
                tripped,
            });
            let mut process = apply()?;
            let mut trip = None;
            process.wait_until(|| trips.try_recv().map(|found| trip = Some(found)).is_ok())?;
            let (is_change, release) = trip.context("no request arrived")?;
            if is_change || reason == "cancelled" {
                interrupt(&mut process)?
            } else {
                protect(&[])
            }
            drop(release);
            if is_change {
                let (code, output) = finish(process)?;
                ensure!(code == Some(0) && step > 0, "exit code {code:?} after {step} requests: {output}");
                break;
            }
            // An action that is cancelled before its intent has not started.
            let has_outcome = reason == "protected" || count_intents(state) > earlier_intents;
            self.check_skipped(process, reason, has_outcome).with_context(|| format!("at request {step}"))?;
            if reason == "protected" {
                protect(&["--remove"]);
            }
        }
        eventually!("the finished action frees the data", (self.has_data)(), |has_data| !*has_data);
        ensure!((self.is_released)(), "the finished action left {} paused or loaded", self.name);
        Ok(())
    }

    fn check_skipped(&self, process: Process, reason: &str, has_outcome: bool) -> Result<()> {
        let (code, output) = finish(process)?;
        ensure!((self.has_data)(), "{} lost data although it was {reason}: {output}", self.name);
        ensure!((self.is_released)(), "{} is left paused or loaded: {output}", self.name);
        let mut lines = output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let is_skipped = lines.any(|line| line["status"] == "skipped" && line["reasons"][0]["rule"] == reason);
        ensure!(
            is_skipped == has_outcome && code == Some(4),
            "expected a skip as {reason}, got exit code {code:?}: {output}"
        );
        Ok(())
    }
}

fn count_actions(plan: &Value) -> usize {
    plan["items"].as_array().into_iter().flatten().filter(|item| item["decision"].is_object()).count()
}
