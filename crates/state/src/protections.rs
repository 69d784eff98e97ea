//! Validates, audits and stores changes to protections, for the command line, the webhook and the console.

use std::collections::BTreeSet;
use std::sync::Arc;

use trimtab_events::Protection;
use trimtab_events::names::Pattern;
use trimtab_runtime::clock::Clock;
use trimtab_runtime::journal::{Entry, Journal, RecordKind};
use trimtab_runtime::worker::Failure;
use trimtab_target_api::Class;

use crate::activity::{Activity, Stored};
#[allow(deprecated, reason = "released name")]
pub use crate::compat::Wishes;

/// Every action reads all protections, so they must stay small.
const MAX_FIELD_BYTES: usize = 4096;

/// Adds and removes protections.
#[derive(Clone)]
pub struct ProtectionService {
    activity: Activity,
    journal: Arc<Journal>,
    /// Targets whose protections are not removed, even if they have a default name.
    other_targets: Vec<String>,
}

fn invalid(message: impl std::fmt::Display) -> Failure {
    Failure::new(Class::Invalid, message)
}

/// Applies a change to each cluster, also after one of them has refused it.
///
/// # Errors
/// As [`ProtectionService::apply`]. With several clusters, the error names each one that failed.
pub async fn apply_to_all(
    clusters: &[ProtectionService],
    protection: &Protection,
    remove: bool,
) -> Result<(), Failure> {
    let (mut causes, mut class) = (Vec::new(), Class::Invalid);
    for cluster in clusters {
        match cluster.apply(protection, remove).await {
            Err(e) if clusters.len() == 1 => return Err(e),
            Err(e) => {
                if !matches!(e, Failure::Failed { class: Class::Invalid, .. }) {
                    class = Class::Transient;
                }
                causes.push(format!("target {}: {e}", cluster.activity.target()));
            }
            Ok(()) => {}
        }
    }
    let rest = if causes.len() < clusters.len() { "; the other targets were changed" } else { "" };
    if causes.is_empty() { Ok(()) } else { Err(Failure::new(class, causes.join("; ") + rest)) }
}

impl ProtectionService {
    /// Uses this store and audit log.
    pub fn new(activity: Activity, journal: Arc<Journal>) -> ProtectionService {
        ProtectionService { activity, journal, other_targets: Vec::new() }
    }

    /// Refuses to remove the protections that were set for these targets.
    pub fn beside(self, other_targets: Vec<String>) -> ProtectionService {
        ProtectionService { other_targets, ..self }
    }

    /// Adds or removes a protection. The audit log is written first.
    ///
    /// # Errors
    /// If the name is malformed, the owner is missing, the change would shorten another owner's protection, there is
    /// nothing to remove, or the audit log or the store fails.
    pub async fn apply(&self, protection: &Protection, remove: bool) -> Result<(), Failure> {
        // A longer subject that an earlier release stored can still be removed.
        if protection.by.len() > MAX_FIELD_BYTES || (!remove && protection.subject.len() > MAX_FIELD_BYTES) {
            return Err(invalid(format!(
                "the subject or owner of the protection is too long; use at most {MAX_FIELD_BYTES} bytes"
            )));
        }
        if protection.by.trim().is_empty() {
            return Err(invalid(format!("the protection of {:?} has no owner; set `by`", protection.subject)));
        }
        if remove { self.remove(protection).await } else { self.add(protection).await }?;
        let Some(guard) = self.activity.guard() else { return Ok(()) };
        guard.record_change(!remove).await.map_err(|e| {
            let why =
                format!("cannot confirm the change to {:?}: {e}; check `trimtab protect --list`", protection.subject);
            Failure::new(Class::Transient, why)
        })
    }

    async fn add(&self, new: &Protection) -> Result<(), Failure> {
        Pattern::parse_strict(&new.subject).map_err(invalid)?;
        let end = |protection: &Protection| protection.until_ms.unwrap_or(i64::MAX);
        let same =
            |stored: &Stored| stored.target == self.activity.target() && stored.protection.subject == new.subject;
        if let Some(Stored { protection: old, .. }) = self.activity.all_protections().await?.into_iter().find(same) {
            // An end in the past is usually a mistyped year.
            if end(&old) > end(new) && (old.by != new.by || end(new) <= Clock::system().now_ms()) {
                return Err(invalid(format!(
                    "{:?} is already protected for longer by {:?}; check the end date, or remove that protection first",
                    old.subject, old.by
                )));
            }
            // The first owner keeps the entry.
            if end(&old) == end(new) {
                return self.audit(new, false).await;
            }
        }
        self.audit(new, false).await?;
        self.activity.protect(new).await
    }

    /// Removes one protection: the closest match among the spellings of the name.
    async fn remove(&self, request: &Protection) -> Result<(), Failure> {
        let (subject, target) = (&request.subject, self.activity.target());
        let name = Pattern::parse_lenient(subject);
        let former_names = match self.activity.guard() {
            Some(guard) => guard.names().await?,
            None => BTreeSet::new(),
        };
        let mut found = self.activity.all_protections().await?;
        found.retain(|one| Pattern::parse_lenient(&one.protection.subject).is_same_name(&name));
        found.sort_by_key(|one| {
            (
                one.target != target,
                !former_names.contains(&one.target),
                !one.has_default_target(),
                one.protection.subject != *subject,
                one.protection.by != request.by,
            )
        });
        let Some(stored) = found.first() else {
            return Err(invalid(format!("no protection exists for {subject:?}; see `trimtab protect --list`")));
        };
        // A name without a scheme applies to every target, so any target of the same configuration may remove it.
        let is_foreign = match self.other_targets.contains(&stored.target) {
            true => stored.protection.subject.contains("://"),
            false => !stored.has_default_target() && !former_names.contains(&stored.target),
        };
        if stored.target != target && is_foreign {
            let owner = &stored.target;
            return Err(invalid(format!(
                "the protection of {subject:?} belongs to target {owner}; use that target's --config or --target"
            )));
        }
        let subject = &stored.protection.subject;
        self.audit(&Protection { subject: subject.clone(), ..request.clone() }, true).await?;
        self.activity.for_target(&stored.target).unprotect(subject).await.map(drop)
    }

    async fn audit(&self, protection: &Protection, remove: bool) -> Result<(), Failure> {
        self.journal.write(audit_entry(&self.activity, protection, remove)).await?;
        Ok(())
    }
}

pub(crate) fn audit_entry(activity: &Activity, protection: &Protection, remove: bool) -> Entry {
    Entry {
        kind: RecordKind::Protect,
        id: activity.hash_subject(&protection.subject),
        subject: protection.subject.clone(),
        trace_id: String::new(),
        body: serde_json::json!({ "by": protection.by, "until_ms": protection.until_ms, "remove": remove }),
    }
}
