//! Reads the protections and rules that cover a Kafka broker's partitions.

use anyhow::Context as _;
use trimtab_events::names::{Naming, Pattern, PatternSet};
use trimtab_policy::{Action, PROTECTED, Policy};
use trimtab_recovery::internal::{Floor, Kept};
use trimtab_runtime::internal::systems::KAFKA;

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

/// Whether a name or glob covers one of the partitions.
pub(super) fn matches_any(name: &str, partitions: &[(&str, i32)]) -> bool {
    let set = PatternSet::new(vec![(Pattern::parse_lenient(name), ())]).unwrap_or_default();
    let mut subjects = partitions.iter().flat_map(|(topic, partition)| names_of(topic, *partition));
    subjects.any(|subject| !set.matching(&subject, &[]).is_empty())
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
        if process.config.nats.url.is_some() {
            process.require_protections_of(&process.config.state_dir()?).await?;
        }
        Ok(Protections { policy: policy.with_exclusions(&[exclude, &elsewhere].concat())?, process, elsewhere })
    }

    /// The unexpired stored protections that can name a Kafka topic.
    pub(super) async fn stored_names(&self) -> anyhow::Result<Vec<String>> {
        let (stored, now_ms) =
            (self.process.activity().protections().await.context(UNREADABLE)?, self.process.clock.now_ms());
        let active = stored.into_iter().filter(|protection| protection.until_ms.is_none_or(|until| now_ms < until));
        let names = active.map(|protection| protection.subject).chain(self.elsewhere.iter().cloned());
        Ok(names.filter(|name| KAFKA.accepts_name(name)).collect())
    }

    /// Reads the store, and returns the lookup for a topic and partition.
    pub(super) async fn read(&self) -> anyhow::Result<impl Fn(&str, i32) -> Result<Floor, Kept> + Sync + use<>> {
        let policy = self.policy.with_stored(self.process.activity().load_protections().await.context(UNREADABLE)?);
        let now_ms = self.process.clock.now_ms();
        Ok(move |topic: &str, partition: i32| {
            names_of(topic, partition).iter().try_fold(Floor::default(), |floor, subject| {
                if let Some(reason) = policy.protection(KAFKA.name, subject, None, now_ms) {
                    return Err(Kept::new(PROTECTED, reason.says));
                }
                match policy.effective_rule(KAFKA.name, subject, false, None) {
                    None => Ok(floor),
                    Some(rule) if matches!(rule.action, Action::Keep | Action::Report) => {
                        Err(Kept::new(Kept::RULE, format!("rule {:?} allows no action", rule.name)))
                    }
                    Some(rule) => Ok(Floor {
                        ms: floor.ms.max(
                            rule.retention_s.filter(|seconds| *seconds > 0).map(|seconds| seconds.saturating_mul(1000)),
                        ),
                        bytes: floor.bytes.max(rule.retention_bytes.map_or(0, i64::unsigned_abs)),
                    }),
                }
            })
        })
    }
}

const UNREADABLE: &str = "cannot read the protections, so nothing is removed (if the state directory is on the full disk, \
                          copy it to another volume, and give that as --state-dir)";
