//! Searches audit logs for the `trimtab` program. These items are unsupported and can change in any release.

use std::collections::BTreeMap;
use std::path::PathBuf;

use trimtab_events::internal::NameFilter;
use trimtab_events::{Reason, STORAGE, Status};
use trimtab_runtime::internal::audit::{AuditEvent, compaction_of, target_of};
use trimtab_runtime::journal::{self, JournalError, Record};

pub use crate::received::{entry_for_record, remove_copies};
use crate::released::Moves;
pub use crate::released::Released;
pub use crate::search::{Found, find_records, is_cause, sources_of};
pub use crate::shared::SharedActions;

/// The status of an action that has an intent but no outcome. Released JSON value.
pub const IN_PROGRESS: &str = "under way";

/// One action or recovery, merged from its records.
#[derive(Debug, Default)]
#[allow(missing_docs, reason = "the fields of `audit list`")]
pub struct Action {
    pub decision: String,
    pub scan: String,
    pub at_ms: i64,
    pub target: String,
    pub subject: String,
    pub verdict: String,
    pub status: String,
    pub freed: u64,
    /// Only for a finished Hedwig move.
    pub released: Option<Released>,
    /// `None` if it is unknown.
    pub bytes: Option<i64>,
    /// The size in the intent, if these logs have it.
    pub intended_bytes: Option<i64>,
    /// The reason with the storage totals, if the outcome has it.
    pub storage: Option<Reason>,
    pub trace_id: String,
    pub executor: String,
    pub is_compaction: bool,
}

/// The actions whose subject contains `text` or is covered by it as a name, in the order in which they started.
pub fn list_actions(files: &[PathBuf], text: &str) -> Result<Vec<Action>, JournalError> {
    list_actions_inspecting(files, text, |_| {})
}

/// [`list_actions`] that also passes every record to `inspect`, which saves a second read of the logs.
pub fn list_actions_inspecting(
    files: &[PathBuf],
    text: &str,
    mut inspect: impl FnMut(&Record),
) -> Result<Vec<Action>, JournalError> {
    let name = NameFilter::parse(text).ok();
    let is_wanted = |subject: &str| subject.contains(text) || name.as_ref().is_some_and(|name| name.matches(subject));
    let (mut by_id, mut moves, mut shared) = (BTreeMap::new(), Moves::default(), SharedActions::default());
    for file in files {
        journal::read(file, |record| {
            inspect(&record);
            // A move can depend on others, whose subjects do not contain `text`.
            moves.add(&record);
            shared.add(&record);
            let scan = match AuditEvent::of(&record) {
                _ if !is_wanted(&record.subject) => return,
                event @ (AuditEvent::Intent(_) | AuditEvent::Outcome(_)) => event.scan().unwrap_or_default().to_owned(),
                // A recovery has one record per partition.
                AuditEvent::Recovery(recovery) => format!("{}{}", recovery.lane(), record.subject),
                _ => return,
            };
            let (_, action) = by_id.entry((record.id.clone(), scan)).or_insert((record.at_ms, Action::default()));
            action.merge(&record);
        })?;
    }
    let mut actions = Vec::from_iter(by_id);
    actions.sort_by_key(|(_, (started_ms, _))| *started_ms);
    let actions = actions.into_iter().map(|((decision, scan), (_, action))| {
        let released = moves.released_by(&scan, &action.subject).filter(|_| action.verdict == "consume");
        let status = if shared.is_complete(&scan, &decision) { Status::Done.name().to_owned() } else { action.status };
        Action { decision, scan, status, released, ..action }
    });
    Ok(actions.collect())
}

impl Action {
    fn merge(&mut self, record: &Record) {
        self.subject.clone_from(&record.subject);
        self.at_ms = record.at_ms;
        if let Some(target) = target_of(record) {
            self.target = target.into();
        }
        if !record.trace_id.is_empty() {
            self.trace_id.clone_from(&record.trace_id);
        }
        match AuditEvent::of(record) {
            AuditEvent::Outcome(outcome) => {
                (self.verdict, self.status) = (outcome.verdict().into(), outcome.status().into());
                let reasons = outcome.reasons();
                (self.freed, self.bytes) = (outcome.freed_count(), outcome.measured_bytes(&reasons));
                self.executor = outcome.executor().into();
                self.storage = reasons.into_iter().find(|reason| reason.rule == STORAGE);
            }
            AuditEvent::Recovery(recovery) => {
                (self.verdict, self.status) = ("recover".into(), recovery.state().into());
                (self.freed, self.bytes) = (recovery.segments().map_or(0, i64::unsigned_abs), recovery.cut_bytes());
                self.executor = recovery.finisher().into();
            }
            AuditEvent::Intent(intent) if self.status.is_empty() => {
                (self.verdict, self.status) = (intent.decision().verdict().into(), IN_PROGRESS.into());
                self.intended_bytes = intent.decision().bytes();
            }
            _ => {}
        }
        if let Some(compaction) = compaction_of(record) {
            self.is_compaction = true;
            // Only a verified forecast shows how much a pass freed.
            self.bytes = compaction.expected().freed_bytes().filter(|_| self.status == Status::Done.name());
        }
    }
}
