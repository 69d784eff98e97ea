//! Decodes the bodies of audit records.
//!
//! The writers' types reject a whole document for one unknown field. These views read each field on its own, and only
//! on request, so a record from another version is still recognised by its ids. A missing or malformed field is
//! `None`, or empty if its type is `&str`.

use serde::Deserialize;
use serde_json::Value;
use trimtab_events::internal::record::{Merged, Triggered};
use trimtab_events::internal::{FromJson, measured_bytes};
use trimtab_events::{Outcome, Reason, Verdict};

use crate::journal::{Record, RecordKind};

/// Identifies one execution of a decision in the audit log.
pub fn key_of_action(decision: impl std::fmt::Display, scan: impl std::fmt::Display) -> String {
    format!("{decision}/{scan}")
}

/// The body of a record.
#[derive(Debug, Clone, Copy)]
#[allow(missing_docs, reason = "`RecordKind` describes the variants")]
pub enum AuditEvent<'a> {
    Intent(IntentView<'a>),
    Outcome(OutcomeView<'a>),
    Scan(ScanView<'a>),
    Notice(NoticeView<'a>),
    Protect(ProtectView<'a>),
    Undo(RequestView<'a>),
    Undone(UndoneView<'a>),
    Recovery(RecoveryView<'a>),
    Confirm(RequestView<'a>),
    Approve(ApproveView<'a>),
    Stop(RequestView<'a>),
    Letter(RequestView<'a>),
    Evidence(EvidenceView<'a>),
    Note(NoteView<'a>),
    /// The body is not an object. Never an intent or an outcome, which must count even if they are unreadable.
    Unknown(&'a Value),
}

impl<'a> AuditEvent<'a> {
    /// Decodes a record.
    pub fn of(record: &'a Record) -> AuditEvent<'a> {
        AuditEvent::decode(record.kind, &record.body)
    }

    /// Decodes the body of a record or an entry.
    pub fn decode(kind: RecordKind, body: &'a Value) -> AuditEvent<'a> {
        match kind {
            RecordKind::Intent => Self::Intent(IntentView(body)),
            RecordKind::Outcome => Self::Outcome(OutcomeView(body)),
            _ if !body.is_object() => Self::Unknown(body),
            RecordKind::Scan => Self::Scan(ScanView(body)),
            RecordKind::Notice => Self::Notice(NoticeView(body)),
            RecordKind::Protect => Self::Protect(ProtectView(body)),
            RecordKind::Undo => Self::Undo(RequestView(body)),
            RecordKind::Undone => Self::Undone(UndoneView(body)),
            RecordKind::Recovery => Self::Recovery(RecoveryView(body)),
            RecordKind::Confirm => Self::Confirm(RequestView(body)),
            RecordKind::Approve => Self::Approve(ApproveView(body)),
            RecordKind::Stop => Self::Stop(RequestView(body)),
            RecordKind::Letter => Self::Letter(RequestView(body)),
            RecordKind::Evidence => Self::Evidence(EvidenceView(body)),
            RecordKind::Note => Self::Note(NoteView(body)),
        }
    }

    /// The id of the scan or plan, in a record of an action.
    pub fn scan(self) -> Option<&'a str> {
        match self {
            Self::Intent(intent) => intent.decision().scan().id(),
            Self::Outcome(outcome) => outcome.scan().id(),
            Self::Evidence(evidence) => evidence.scan().id(),
            _ => None,
        }
    }
}

/// The target that a record of any kind names.
pub fn target_of(record: &Record) -> Option<&str> {
    record.body["target"].as_str().or(record.body["decision"]["target"].as_str())
}

/// The data of `disk compact` in an intent, an outcome or a note.
pub fn compaction_of(record: &Record) -> Option<CompactionView<'_>> {
    record.body.get("compaction").filter(|data| data.is_object()).map(CompactionView)
}

/// How a record reached this log, if it was published by another process or worker.
pub fn received_of(record: &Record) -> Option<ReceivedView<'_>> {
    record.body.get("received").map(ReceivedView)
}

/// The copy of an executor's records in a note. The audit worker has checked its signature.
pub fn action_copy_of(record: &Record) -> Option<ActionCopyView<'_>> {
    record.body.get("action").filter(|_| record.kind == RecordKind::Note).map(ActionCopyView)
}

/// Whether any system can undo an action with the verdict of this name.
pub fn is_reversible(verdict: &str) -> bool {
    [Verdict::Consume, Verdict::DeleteSubscription, Verdict::DeleteOrphan].iter().any(|one| one.name() == verdict)
}

/// The name of a kind in the log.
pub fn kind_name(kind: RecordKind) -> String {
    serde_json::to_value(kind).ok().and_then(|kind| kind.as_str().map(str::to_owned)).unwrap_or_default()
}

trait Field<'a> {
    fn read(json: &'a Value) -> Self;
}

impl<'a, T: Deserialize<'a>> Field<'a> for Option<T> {
    fn read(json: &'a Value) -> Self {
        Self::deserialize(json).ok().flatten()
    }
}

impl<'a> Field<'a> for &'a str {
    fn read(json: &'a Value) -> Self {
        json.as_str().unwrap_or_default()
    }
}

impl Field<'_> for Vec<Reason> {
    fn read(json: &Value) -> Self {
        let read = |reason: &Value| {
            let [rule, message] = ["rule", "says"].map(|name| <&str>::read(&reason[name]).to_owned());
            Reason { rule: rule.into(), says: message, inputs: Option::read(&reason["inputs"]).unwrap_or_default() }
        };
        json.as_array().into_iter().flatten().map(read).collect()
    }
}

/// Defines views of JSON objects, with a method for each field.
macro_rules! views {
    ($($(#[$doc:meta])+ $view:ident { $($($field:ident),+: $type:ty;)+ })+) => {$(
        $(#[$doc])+
        #[derive(Debug, Clone, Copy)]
        pub struct $view<'a>(pub &'a Value);

        impl<'a> Field<'a> for $view<'a> {
            fn read(json: &'a Value) -> Self {
                $view(json)
            }
        }

        impl<'a> $view<'a> {
            /// The whole object as its writer's type. `None` if any part is malformed.
            pub fn parse<T: FromJson>(self) -> Option<T> {
                T::from_json_value(self.0).ok()
            }
            $($(
                /// The field of this name.
                pub fn $field(self) -> $type {
                    Field::read(&self.0[stringify!($field)])
                }
            )+)+
        }
    )+};
}

views! {
    /// An intent. Release 0.1.0 recorded no `cluster`, and only `disk compact` records a `request`.
    IntentView {
        decision: DecisionView<'a>;
        before: StateView<'a>;
        evidence: CandidateView<'a>;
        cluster, request: Option<&'a str>;
        fingerprint: Option<Vec<String>>;
    }
    /// A `Decision`.
    DecisionView {
        id, verdict, policy: &'a str;
        target: Option<&'a str>;
        scan: ScanRefView<'a>;
        seen: SeenView<'a>;
        orphan: OrphanView<'a>;
        ledgers: Option<Vec<i64>>;
        bytes, decided_ms, not_before_ms, expires_ms: Option<i64>;
        reasons: Vec<Reason>;
    }
    /// An `Outcome`. That of `disk compact` has no ledgers and no bytes.
    OutcomeView {
        decision, verdict, status, executor: &'a str;
        scan: ScanRefView<'a>;
        before, after: StateView<'a>;
        predicted, freed: Option<Vec<i64>>;
        predicted_bytes, freed_bytes, started_ms, ended_ms: Option<i64>;
        unloaded: Option<bool>;
        reasons: Vec<Reason>;
    }
    /// A request to a bookie, or its result.
    CompactionView {
        step, status: &'a str;
        expected: ExpectedView<'a>;
        removed, remaining: Option<Vec<&'a str>>;
        free_bytes, free_bytes_after, allowed_bytes, used_bytes: Option<u64>;
        collects_until_ms: Option<i64>;
    }
    /// A `RecoveryOutcome`.
    RecoveryView {
        run, lane, host, log_dir, folder, state, finisher: &'a str;
        cut_folder: Option<&'a str>;
        segments, log_start, log_end, cut_bytes: Option<i64>;
        cuts: Option<Vec<Value>>;
        warnings, errors: Option<Vec<&'a str>>;
    }
    /// A `ScanReport`.
    ScanView { target, stopped: &'a str; complete: Option<bool>; topics: Option<i64>; }
    /// A `Notice`.
    NoticeView { announced, says: &'a str; not_before_ms, bytes: Option<i64>; }
    /// The approval of a plan. `confirmed` is the limit that the user overrode.
    ApproveView { by, digest, confirmed, policy: &'a str; acts, marks: Option<u64>; bytes, expires_ms: Option<i64>; }
    /// A change of protections.
    ProtectView { by, resolution: &'a str; remove: Option<bool>; until_ms: Option<i64>; }
    /// Any other request of a user: `why` a confirmed scan or target was stopped, or `what` became of a dead letter.
    RequestView { by, why, what: &'a str; scan: Option<&'a str>; }
    /// The result of an undo.
    UndoneView { done: Option<bool>; messages: Option<&'a str>; }
    /// What an action saved before it continued.
    EvidenceView { scan: ScanRefView<'a>; evidence: CandidateView<'a>; }
    /// A note.
    NoteView { says: &'a str; segment: SegmentView<'a>; trigger: Option<Triggered>; merge: Option<Merged>; }
    /// The event that carried a record. Its sender chose `source` and `sent_ms`.
    ReceivedView { event, source: &'a str; sent_ms: Option<i64>; }
    /// An `ActionCopy`.
    ActionCopyView {
        intended_ms: Option<i64>;
        intent: IntentView<'a>;
        evidence: Option<Vec<Value>>;
        outcome: OutcomeView<'a>;
    }
    /// The place of a segment in its chain.
    SegmentView { offset: Option<u64>; previous: &'a str; }
    /// A `Candidate`, or evidence in the target's own format.
    CandidateView { kind, class, subject: &'a str; }
    /// A `TopicState`.
    StateView { ledgers: Option<Vec<i64>>; bytes: Option<i64>; }
    /// A `ScanRef`.
    ScanRefView { id: Option<&'a str>; }
    /// A `Seen`.
    SeenView { version, modified_ms: Option<i64>; }
    /// A `DeleteOrphan`.
    OrphanView { collected_within_s: Option<i64>; }
    /// The forecast for a request to a bookie.
    ExpectedView { logs: Option<Vec<&'a str>>; freed_bytes: Option<i64>; }
}

impl OutcomeView<'_> {
    /// The number of freed ledgers, also if their list is abridged.
    pub fn freed_count(self) -> u64 {
        Outcome::freed_count_of(self.0)
    }

    /// The freed bytes, unless they were not measured. `reasons` is the result of [`Self::reasons`].
    pub fn measured_bytes(self, reasons: &[Reason]) -> Option<i64> {
        let predicted = self.predicted_bytes().unwrap_or(0);
        measured_bytes(self.status(), self.verdict(), self.freed_bytes()?, predicted, reasons)
    }
}
