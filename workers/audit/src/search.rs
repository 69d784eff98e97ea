//! Finds the records of a name, and follows actions back to their triggers and approvals.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use trimtab_events::Status;
use trimtab_events::internal::NameFilter;
use trimtab_events::names::Naming;
use trimtab_runtime::internal::audit::{AuditEvent, received_of};
use trimtab_runtime::journal::{self, JournalError, Record, RecordKind};

use crate::received::remove_copies;

/// Whether a record tells who requested, approved or stopped the scan or plan with its id.
pub fn is_cause(record: &Record) -> bool {
    match AuditEvent::of(record) {
        AuditEvent::Note(note) => note.trigger().is_some() || note.merge().is_some(),
        other => matches!(other, AuditEvent::Approve(_) | AuditEvent::Confirm(_) | AuditEvent::Stop(_)),
    }
}

/// The ids of the scans, plans and requests that led directly to a record.
pub fn sources_of(record: &Record) -> Vec<String> {
    match AuditEvent::of(record) {
        AuditEvent::Note(note) => {
            let earlier = note.trigger().and_then(|trigger| trigger.cause.earlier_scan());
            Vec::from_iter(earlier.or(note.merge().map(|merge| merge.request)).map(String::from))
        }
        event => event.scan().map(str::to_owned).into_iter().chain(approval_of(record).map(|[_, scan]| scan)).collect(),
    }
}

/// The user and the confirmed scan in an outcome's reason `approved`.
fn approval_of(record: &Record) -> Option<[String; 2]> {
    let reasons = record.body["reasons"].as_array().filter(|_| record.kind == RecordKind::Outcome)?;
    let inputs = &reasons.iter().find(|reason| reason["rule"] == "approved")?["inputs"];
    Some(["by", "scan"].map(|name| inputs[name].as_str().unwrap_or("unknown").to_owned()))
}

/// Leads from the id of a scan or request to others.
#[derive(Default)]
struct Links(BTreeMap<String, Vec<String>>);

impl Links {
    fn add(&mut self, from: &str, to: &str) {
        self.0.entry(from.to_owned()).or_default().push(to.to_owned());
    }

    /// `pending` and all that they lead to. Records are unsigned, so links can form a cycle.
    fn reach(&self, mut pending: Vec<String>) -> BTreeSet<String> {
        let mut reached = BTreeSet::new();
        while let Some(id) = pending.pop() {
            if reached.insert(id.clone()) {
                pending.extend(self.0.get(&id).into_iter().flatten().cloned());
            }
        }
        reached
    }
}

/// The result of a search.
pub struct Found {
    /// The records, in time order.
    pub records: Vec<Record>,
    /// By the id of the scan, plan or request.
    causes: BTreeMap<String, Vec<Record>>,
    earlier: Links,
}

/// Selected records, by file and sequence number.
type Selected = BTreeMap<(usize, u64), Record>;

fn select(files: &[PathBuf], mut is_wanted: impl FnMut(&Record) -> bool) -> Result<Selected, JournalError> {
    let mut selected = Selected::new();
    for (number, file) in files.iter().enumerate() {
        journal::read(file, |record| selected.extend(is_wanted(&record).then_some(((number, record.seq), record))))?;
    }
    Ok(selected)
}

fn in_order(selected: Selected) -> Vec<Record> {
    let mut records = Vec::from_iter(selected.into_values());
    records.sort_by_key(|record| (record.at_ms, record.seq));
    remove_copies(&mut records, |record| record);
    records
}

/// The records with this id, trace id or subject. A subject needs no scheme. That of a request, scan or plan also
/// selects the actions that it led to, and their causes. A name without records of its own selects what it covers.
///
/// Reads the logs up to three times, so that only links are held for other scans.
pub fn find_records(files: &[PathBuf], name: &str) -> Result<Found, JournalError> {
    let (mut earlier, mut later, mut scans) = (Links::default(), Links::default(), Vec::new());
    let mut found = select(files, |record| {
        let sources = sources_of(record);
        if record.kind == RecordKind::Note {
            for source in &sources {
                earlier.add(&record.id, source);
                later.add(source, &record.id);
            }
        }
        let has_id =
            !name.is_empty() && (record.id == name || record.trace_id == name || sources.iter().any(|id| id == name));
        if has_id && (record.kind == RecordKind::Scan || is_cause(record)) {
            scans.push(record.id.clone());
        }
        has_id || record.subject == name || Naming::split(&record.subject).1 == name
    })?;
    // A protection is recorded as it was spelled, so it does not show that the name is exact.
    if found.values().all(|record| record.kind == RecordKind::Protect)
        && let Ok(filter) = NameFilter::parse(name)
    {
        found.extend(select(files, |record| !record.subject.is_empty() && filter.matches(&record.subject))?);
    }
    let scans = later.reach(scans);
    if !scans.is_empty() {
        let follows =
            |record: &Record| scans.contains(&record.id) || sources_of(record).iter().any(|id| scans.contains(id));
        found.extend(select(files, follows)?);
    }
    let sources = earlier.reach(found.values().flat_map(sources_of).collect());
    let mut causes = BTreeMap::<_, Vec<_>>::new();
    if !sources.is_empty() {
        let selected = select(files, |record| sources.contains(&record.id) && is_cause(record))?;
        if !scans.is_empty() {
            found.extend(selected.clone());
        }
        in_order(selected).into_iter().for_each(|record| causes.entry(record.id.clone()).or_default().push(record));
    }
    Ok(Found { records: in_order(found), causes, earlier })
}

impl Found {
    /// Describes every known trigger of an action.
    pub fn triggers_of(&self, action: &Record) -> BTreeSet<String> {
        let scans = self.earlier.reach(sources_of(action));
        let describe = |record: &Record| match AuditEvent::of(record) {
            AuditEvent::Note(note) => Some(note.trigger()?.cause.to_string()),
            AuditEvent::Approve(_) => Some(format!("plan {}", record.id)),
            _ => None,
        };
        scans.iter().filter_map(|id| self.causes.get(id)).flatten().filter_map(describe).collect()
    }

    /// The approval of an action's plan. Of several, the last one before the outcome.
    pub fn plan_approval_of(&self, outcome: &Record) -> Option<&Record> {
        let causes = self.causes.get(AuditEvent::of(outcome).scan()?)?;
        let approvals = || causes.iter().filter(|record| record.kind == RecordKind::Approve);
        approvals().rfind(|record| record.at_ms <= outcome.at_ms).or_else(|| approvals().next())
    }

    /// Describes who approved an action. A signed outcome that names the approver overrides all other records.
    pub fn approvers_of(&self, outcome: &Record) -> BTreeSet<String> {
        if let Some([by, scan]) = approval_of(outcome) {
            return [format!("{by}, who confirmed scan {scan}")].into();
        }
        let scan = AuditEvent::of(outcome).scan().filter(|_| outcome.body["status"] != Status::Skipped.name());
        let describe = |record: &Record| {
            let by = match AuditEvent::of(record) {
                AuditEvent::Approve(approval) => approval.by(),
                AuditEvent::Confirm(request) => request.by(),
                _ => return None,
            };
            let sender = received_of(record).map(|event| format!(" (unsigned record from {})", event.source()));
            Some(format!("{by}{}", sender.unwrap_or_default()))
        };
        scan.and_then(|id| self.causes.get(id)).into_iter().flatten().filter_map(describe).collect()
    }
}
