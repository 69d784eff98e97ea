//! Deprecated names of renamed public items. Each module re-exports its own at the former path.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use serde_json::Value;

use crate::browser::{Session, SessionOptions};
use crate::dice::SeededRng;
use crate::formats::LedgerState;
use crate::frame_proxy::FrameAction;
use crate::hedwig::{HedwigClient, HedwigRig, TopicMetadata};
use crate::jaeger::JaegerSpan;
use crate::java::JavaClient;
use crate::kafka::{LoadOptions, LoadResult};
use crate::mess::SeededCluster;
use crate::otlp::Receiver;
use crate::process::Process;
use crate::pulsar::{Builder, PulsarRig, four_letter_command};
use crate::roles::{Settings, WorkerId, WorkerSet};
use crate::together::{Subtest, run_concurrently};
use crate::trimtab::{CommandOutput, Running, spawn, spawn_command};
use crate::typist::DocCommandRunner;
use crate::webhook::Webhook;
use crate::zk_liar::{ZkFault, ZkFaultProxy};
use crate::zk_proxy::{Op, RequestLog};

/// The former name of [`SessionOptions`].
#[deprecated(note = "renamed to `SessionOptions`")]
pub type Look = SessionOptions;

/// The former name of [`SeededRng`].
#[deprecated(note = "renamed to `SeededRng`")]
pub type Dice = SeededRng;

/// The former name of [`LedgerState`].
#[deprecated(note = "renamed to `LedgerState`")]
pub type Stage = LedgerState;

/// The former name of [`FrameAction`].
#[deprecated(note = "renamed to `FrameAction`")]
pub type Fate = FrameAction;

/// The former name of [`HedwigClient`].
#[deprecated(note = "renamed to `HedwigClient`")]
pub type Hands = HedwigClient;

/// The former name of [`TopicMetadata`].
#[deprecated(note = "renamed to `TopicMetadata`")]
pub type Shown = TopicMetadata;

/// The former name of [`JaegerSpan`].
#[deprecated(note = "renamed to `JaegerSpan`")]
pub type Told = JaegerSpan;

/// The former name of [`LoadOptions`].
#[deprecated(note = "renamed to `LoadOptions`")]
pub type Load<'a> = LoadOptions<'a>;

/// The former name of [`LoadResult`].
#[deprecated(note = "renamed to `LoadResult`")]
pub type Loaded = LoadResult;

/// The former name of [`SeededCluster`].
#[deprecated(note = "renamed to `SeededCluster`")]
pub type Mess = SeededCluster;

/// The former name of [`WorkerSet`].
#[deprecated(note = "renamed to `WorkerSet`")]
pub type Crew = WorkerSet;

/// The former name of [`WorkerId`].
#[deprecated(note = "renamed to `WorkerId`")]
pub type Name = WorkerId;

/// The former name of [`Subtest`].
#[deprecated(note = "renamed to `Subtest`")]
pub type Part<'a> = Subtest<'a>;

/// The former name of [`CommandOutput`].
#[deprecated(note = "renamed to `CommandOutput`")]
pub type Ended = CommandOutput;

/// The former name of [`DocCommandRunner`].
#[deprecated(note = "renamed to `DocCommandRunner`")]
pub type Typist = DocCommandRunner;

/// The former name of [`ZkFault`].
#[deprecated(note = "renamed to `ZkFault`")]
pub type Lie = ZkFault;

/// The former name of [`ZkFaultProxy`].
#[deprecated(note = "renamed to `ZkFaultProxy`")]
pub type ZkLiar = ZkFaultProxy;

/// The former name of [`RequestLog`].
#[deprecated(note = "renamed to `RequestLog`")]
pub type Record = RequestLog;

/// The former name of [`four_letter_command`].
#[deprecated(note = "renamed to `four_letter_command`")]
pub fn four_letters(address: &str, command: &str) -> Result<String> {
    four_letter_command(address, command)
}

/// The former name of [`run_concurrently`].
#[deprecated(note = "renamed to `run_concurrently`")]
pub fn side_by_side(subtests: Vec<Subtest<'_>>) {
    run_concurrently(subtests);
}

/// The former name of [`spawn`].
#[deprecated(note = "renamed to `spawn`")]
pub fn begin(state: &Path, args: &[&str], env: &[(&str, &str)]) -> Running {
    spawn(state, args, env)
}

/// The former name of [`spawn_command`].
#[deprecated(note = "renamed to `spawn_command`")]
pub fn begin_as(command: Command) -> Running {
    spawn_command(command)
}

impl Session<'_> {
    /// The former name of [`Self::navigate`].
    #[deprecated(note = "renamed to `navigate`")]
    pub async fn go(&self, url: &str) -> Result<()> {
        self.navigate(url).await
    }

    /// The former name of [`Self::send_keys`].
    #[deprecated(note = "renamed to `send_keys`")]
    pub async fn keys(&self, css: &str, text: &str) -> Result<()> {
        self.send_keys(css, text).await
    }

    /// The former name of [`Self::answer_dialog`].
    #[deprecated(note = "renamed to `answer_dialog`")]
    pub async fn answer(&self, yes: bool) -> Result<String> {
        self.answer_dialog(yes).await
    }

    /// The former name of [`Self::wait_for_text`].
    #[deprecated(note = "renamed to `wait_for_text`")]
    pub async fn says(&self, text: &str) -> Result<()> {
        self.wait_for_text(text).await
    }

    /// The former name of [`Self::screenshot`].
    #[deprecated(note = "renamed to `screenshot`")]
    pub async fn picture(&self) -> Result<Vec<u8>> {
        self.screenshot().await
    }
}

impl HedwigRig {
    /// The former name of [`Self::client`].
    #[deprecated(note = "renamed to `client`")]
    pub fn hands(&self) -> Result<HedwigClient> {
        self.client()
    }

    /// The former name of [`Self::client_at`].
    #[deprecated(note = "renamed to `client_at`")]
    pub fn hands_at(&self, part: crate::hedwig::Part) -> Result<HedwigClient> {
        self.client_at(part)
    }
}

impl SeededCluster {
    /// The former name of [`Self::seeded`].
    #[deprecated(note = "renamed to `seeded`")]
    pub fn grown() -> Result<PathBuf> {
        Self::seeded()
    }

    /// The former name of [`Self::connect_clients`].
    #[deprecated(note = "renamed to `connect_clients`")]
    pub fn go_online(&self) -> Result<JavaClient> {
        self.connect_clients()
    }
}

impl Receiver {
    /// The former name of [`Self::forwarding_to`].
    #[deprecated(note = "renamed to `forwarding_to`")]
    pub fn in_front_of(other: Option<String>) -> Result<Receiver> {
        Self::forwarding_to(other)
    }
}

impl Process {
    /// The former name of [`Self::is_running`].
    #[deprecated(note = "renamed to `is_running`")]
    pub fn runs(&mut self) -> bool {
        self.is_running()
    }
}

impl Running {
    /// The former name of [`Self::is_running`].
    #[deprecated(note = "renamed to `is_running`")]
    pub fn runs(&mut self) -> bool {
        self.is_running()
    }
}

impl Builder {
    /// The former name of [`Self::only_zookeeper`].
    #[deprecated(note = "renamed to `only_zookeeper`")]
    pub fn null_metadata(self) -> Self {
        self.only_zookeeper()
    }
}

impl PulsarRig {
    /// The former name of [`Self::ledger_owner_client`].
    #[deprecated(note = "renamed to `ledger_owner_client`")]
    pub fn owners(&self) -> Result<JavaClient> {
        self.ledger_owner_client()
    }

    /// The former name of [`Self::zk_metrics`].
    #[deprecated(note = "renamed to `zk_metrics`")]
    pub fn zk_figures(&self) -> Result<BTreeMap<String, String>> {
        self.zk_metrics()
    }
}

impl WorkerSet {
    /// The former name of [`Self::start_one_of_each`].
    #[deprecated(note = "renamed to `start_one_of_each`")]
    pub fn of_each(state: &Path, settings: Settings) -> WorkerSet {
        Self::start_one_of_each(state, settings)
    }

    /// The former name of [`Self::wait_until_running`].
    #[deprecated(note = "renamed to `wait_until_running`")]
    pub fn runs(&self, worker: WorkerId, starts: usize) {
        self.wait_until_running(worker, starts);
    }

    /// The former name of [`Self::action_records`].
    #[deprecated(note = "renamed to `action_records`")]
    pub fn acts(&self, kind: &str, workers: &[WorkerId]) -> Vec<(String, Value)> {
        self.action_records(kind, workers)
    }

    /// The former name of [`Self::unfinished_actions`].
    #[deprecated(note = "renamed to `unfinished_actions`")]
    pub fn open(&self, executors: &[WorkerId]) -> BTreeSet<String> {
        self.unfinished_actions(executors)
    }

    /// The former name of [`Self::assert_started_once`].
    #[deprecated(note = "renamed to `assert_started_once`")]
    pub fn begun_once(&self, executors: &[WorkerId]) {
        self.assert_started_once(executors);
    }

    /// The former name of [`Self::assert_freed_once`].
    #[deprecated(note = "renamed to `assert_freed_once`")]
    pub fn freed_once(&self, executors: &[WorkerId]) -> usize {
        self.assert_freed_once(executors)
    }

    /// The former name of [`Self::assert_executed_once`].
    #[deprecated(note = "renamed to `assert_executed_once`")]
    pub fn acted_once(&self, executors: &[WorkerId]) {
        self.assert_executed_once(executors);
    }
}

impl DocCommandRunner {
    /// The former name of [`Self::substitute`].
    #[deprecated(note = "renamed to `substitute`")]
    pub fn fill(self, placeholder: &str, value: &str) -> DocCommandRunner {
        self.substitute(placeholder, value)
    }

    /// The former name of [`Self::run_all`].
    #[deprecated(note = "renamed to `run_all`")]
    pub fn types(&mut self, commands: &[Vec<String>]) {
        self.run_all(commands);
    }
}

impl Webhook {
    /// The former name of [`Self::accepted`].
    #[deprecated(note = "renamed to `accepted`")]
    pub fn taken(&self) -> Vec<Value> {
        self.accepted()
    }
}

impl Op {
    /// The former name of [`Self::is_write`].
    #[deprecated(note = "renamed to `is_write`")]
    pub fn writes(self) -> bool {
        self.is_write()
    }

    /// The former name of [`Self::is_housekeeping`].
    #[deprecated(note = "renamed to `is_housekeeping`")]
    pub fn housekeeping(self) -> bool {
        self.is_housekeeping()
    }
}

impl RequestLog {
    /// The former name of [`Self::is_holding`].
    #[deprecated(note = "renamed to `is_holding`")]
    pub fn holds(&self) -> bool {
        self.is_holding()
    }

    /// The former name of [`Self::close_sessions_on_disconnect`].
    #[deprecated(note = "renamed to `close_sessions_on_disconnect`")]
    pub fn bury(&self, enabled: bool) {
        self.close_sessions_on_disconnect(enabled);
    }
}
