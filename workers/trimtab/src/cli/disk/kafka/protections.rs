//! Reads the protections and rules that cover a Kafka broker's partitions.

use std::collections::HashSet;

use anyhow::Context as _;
use trimtab_events::names::{Naming, Pattern, PatternSet};
use trimtab_policy::internal::{Keeper, list_covering_rules, list_keepers};
use trimtab_policy::{Action, PROTECTED, Policy};
use trimtab_recovery::internal::{Floor, Kept};
use trimtab_runtime::internal::systems::KAFKA;
use trimtab_runtime::worker::Failure;

use crate::cli::Context;
use crate::config::ProcessConfig;
use crate::error::Usage;
use crate::process::Process;
use crate::wiring::StoreAccess;

/// The name of a partition in protections and in the audit log.
pub(super) fn subject_of(topic: &str, partition: i32) -> String {
    format!("{}{topic}/{partition}", Naming::Kafka.scheme())
}

/// Operators also know a partition by its directory's name.
fn names_of(topic: &str, partition: i32) -> [String; 2] {
    [subject_of(topic, partition), format!("{}{topic}-{partition}", Naming::Kafka.scheme())]
}

/// A name without a scheme may be meant for another system, as `acme/orders` must be.
fn can_name_partitions(pattern: &Pattern) -> bool {
    let with_scheme = || Pattern::parse(&format!("{}{}", Naming::Kafka.scheme(), pattern.text().trim()));
    pattern.naming().map_or_else(|| !pattern.names_ledgers() && with_scheme().is_ok(), |naming| naming == Naming::Kafka)
}

/// The store of the protections, and the policy without them.
pub(super) struct Protections {
    pub(super) process: Process,
    policy: Policy,
    /// Protected in the default or the configured state directory, which this command does not use.
    elsewhere: Vec<String>,
}

impl Protections {
    pub(super) async fn open(
        context: &Context,
        config: ProcessConfig,
        access: StoreAccess,
        exclude: &[String],
    ) -> anyhow::Result<Self> {
        let policy = config.policy()?;
        policy.with_exclusions(exclude).map_err(|e| Usage(e.to_string()))?;
        let process = Process::open_store(config, access).await.context(UNREADABLE)?;
        let mut elsewhere = process.stray_protections().await;
        // A full disk makes operators replace the configured state directory, which must not end its protections.
        if let Some(configured) = context.global.replaced_state_dir()? {
            elsewhere.extend(process.protected_only_in(&configured).await.context(UNREADABLE)?);
        }
        elsewhere.sort();
        elsewhere.dedup();
        if process.config.nats.url.is_some() {
            process.require_protections_of(&process.config.state_dir()?).await?;
        }
        Ok(Protections { policy: policy.with_exclusions(&[exclude, &elsewhere].concat())?, process, elsewhere })
    }

    /// Reads the store before anything is removed.
    pub(super) async fn read(&self) -> anyhow::Result<Holds> {
        self.load().await.context(UNREADABLE)
    }

    /// Reads the store during a run. After an error, `holds` are still the last that were read.
    pub(super) async fn refresh(&self, holds: &mut Holds) -> anyhow::Result<()> {
        *holds = self.load().await.context("cannot read the protections")?;
        Ok(())
    }

    async fn load(&self) -> Result<Holds, Failure> {
        let policy = self.policy.with_stored(self.process.activity().load_protections().await?);
        Ok(Holds { policy, now_ms: self.process.clock.now_ms(), elsewhere: self.elsewhere.clone() })
    }
}

/// The protections and rules at one time.
pub(super) struct Holds {
    policy: Policy,
    now_ms: i64,
    elsewhere: Vec<String>,
}

/// How the names of the protections and rules compare with a broker's partitions.
#[derive(Default)]
pub(super) struct Matches {
    /// The number of stored protections that cover a partition.
    pub(super) stored: usize,
    /// One for each name that covers none, because a misspelling would otherwise go unnoticed.
    pub(super) warnings: Vec<String>,
}

impl Holds {
    /// What must stay in a partition, or why all of it must.
    pub(super) fn look_up(&self, topic: &str, partition: i32) -> Result<Floor, Kept> {
        let mut floor = Floor::default();
        for subject in names_of(topic, partition) {
            if let Some(reason) = self.policy.protection(KAFKA.name, &subject, None, self.now_ms) {
                return Err(Kept::new(PROTECTED, reason.says));
            }
            for rule in list_covering_rules(&self.policy, KAFKA.name, &subject) {
                if matches!(rule.action, Action::Keep | Action::Report) {
                    return Err(Kept::new(Kept::RULE, format!("rule {:?} allows no action", rule.name)));
                }
                let seconds = rule.retention_s.filter(|seconds| *seconds > 0);
                floor.ms = floor.ms.max(seconds.map(|seconds| seconds.saturating_mul(1000)));
                floor.bytes = floor.bytes.max(rule.retention_bytes.map_or(0, i64::unsigned_abs));
            }
        }
        Ok(floor)
    }

    pub(super) fn match_partitions(&self, partitions: &[(&str, i32)]) -> anyhow::Result<Matches> {
        let keepers = PatternSet::new(list_keepers(&self.policy, KAFKA.name, self.now_ms))?;
        let subjects = partitions.iter().flat_map(|(topic, partition)| names_of(topic, *partition));
        let matched: HashSet<&str> =
            subjects.flat_map(|subject| keepers.matching(&subject, &[])).map(|(pattern, _)| pattern.text()).collect();
        let mut matches = Matches::default();
        for (pattern, keeper) in keepers.entries() {
            let name = pattern.text();
            let is_stored_elsewhere = *keeper == Keeper::Exclusion && self.elsewhere.iter().any(|other| other == name);
            let keeper = if is_stored_elsewhere { Keeper::Store } else { *keeper };
            if matched.contains(name) && pattern.covers_subscription(None) {
                matches.stored += usize::from(keeper == Keeper::Store);
                continue;
            }
            let source = match keeper {
                Keeper::Exclusion => "--exclude".to_owned(),
                _ if !can_name_partitions(pattern) => continue,
                Keeper::Store => "the protection of".to_owned(),
                Keeper::List => "the protect entry".to_owned(),
                Keeper::Rule(_) if pattern.subscription().is_some() && pattern.naming().is_none() => continue,
                Keeper::Rule(rule) => format!("rule {rule}:"),
            };
            matches.warnings.push(format!("{source} {name:?} matches no partition of this broker; check the name"));
        }
        Ok(matches)
    }
}

const UNREADABLE: &str = "cannot read the protections, so nothing is removed (if the state directory's volume is full, \
                          free some space, or copy the directory to another volume and give that as --state-dir)";
