//! The payloads that an event can carry, with their types and schemas.

use std::borrow::Cow;

use crate::{
    Data, Decision, LedgerPage, Notice, OrphanPage, Outcome, RecoveryOutcome, RecoveryReport, RecoverySegment,
    ScanReport, ScanRequest, ScanShard, SubscriberPage,
};

/// An event that is malformed or too large.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Invalid(pub String);

impl std::fmt::Display for Invalid {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Invalid {}

macro_rules! bodies {
    ($($(#[$doc:meta])* $name:ident($of:ty) = $kind:literal, $file:literal;)+) => {
        /// The payload of an event.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub enum Body { $($(#[$doc])* $name($of),)+ }

        impl Body {
            /// Every event type, with the file name of its schema.
            pub const KINDS: &'static [(&'static str, &'static str)] = &[$(($kind, $file),)+];

            /// Every event type, with the path of its schema.
            pub(crate) const NAMES: &'static [[&'static str; 2]] = &[$([$kind, concat!("schemas/", $file)],)+];

            pub(crate) fn names(&self) -> [&'static str; 2] {
                match self { $(Body::$name(_) => [$kind, concat!("schemas/", $file)],)+ }
            }

            pub(crate) fn json(&self) -> serde_json::Result<Data> {
                match self { $(Body::$name(body) => Data::of(body),)+ }
            }

            pub(crate) fn parse(kind: &str, data: &str) -> Result<Body, Invalid> {
                match kind {
                    $($kind => serde_json::from_str(data)
                        .map(Body::$name)
                        .map_err(|e| Invalid(format!("the event data does not match the schema {}: {e}", $file))),)+
                    other => Err(Invalid(format!("unknown event type {other:?}"))),
                }
            }

            /// The JSON Schema of each type.
            pub(crate) fn schemas(generator: &schemars::generate::SchemaSettings) -> Vec<(&'static str, schemars::Schema)> {
                vec![$(($file, generator.clone().into_generator().into_root_schema_for::<$of>()),)+]
            }
        }

        $(impl From<$of> for Body {
            fn from(body: $of) -> Self { Body::$name(body) }
        })+
    };
}

bodies! {
    /// Candidates: topics whose ledgers may be reclaimed.
    LedgerPage(LedgerPage) = "dev.trimtab.candidate.ledger.v1", "candidate.ledger.v1.json";
    /// Candidates: logs with subscribers that may be stale.
    SubscriberPage(SubscriberPage) = "dev.trimtab.candidate.subscriber.v1", "candidate.subscriber.v1.json";
    /// Candidates: ledgers that appear to be unreferenced.
    OrphanPage(OrphanPage) = "dev.trimtab.candidate.orphan.v1", "candidate.orphan.v1.json";
    /// What to do with one resource.
    Decision(Decision) = "dev.trimtab.decision.v1", "decision.v1.json";
    /// The result of executing a decision.
    Outcome(Outcome) = "dev.trimtab.outcome.v1", "outcome.v1.json";
    /// A notification for the owner of a subscriber.
    Notice(Notice) = "dev.trimtab.notice.v1", "notice.v1.json";
    /// A request to start a scan.
    ScanRequest(ScanRequest) = "dev.trimtab.scan.request.v1", "scan.request.v1.json";
    /// A request to read one shard of a scan.
    ScanShard(ScanShard) = "dev.trimtab.scan.shard.v1", "scan.shard.v1.json";
    /// The result of a scan.
    ScanReport(ScanReport) = "dev.trimtab.scan.report.v1", "scan.report.v1.json";
    /// A request to verify a Kafka log segment.
    RecoverySegment(RecoverySegment) = "dev.trimtab.recovery.segment.v1", "recovery.segment.v1.json";
    /// A recovery worker's progress or result for a segment.
    RecoveryReport(RecoveryReport) = "dev.trimtab.recovery.report.v1", "recovery.report.v1.json";
    /// The result of recovering a partition or log directory.
    RecoveryOutcome(RecoveryOutcome) = "dev.trimtab.recovery.outcome.v1", "recovery.outcome.v1.json";
}

impl Body {
    /// Returns the target, subject and action. The key is derived from the target and the subject.
    pub(crate) fn address(&self) -> (&str, Cow<'_, str>, &str) {
        match self {
            Body::LedgerPage(page) => ("", (&page.shard).into(), "ledger"),
            Body::SubscriberPage(page) => ("", (&page.shard).into(), "subscriber"),
            Body::OrphanPage(page) => ("", (&page.shard).into(), "orphan"),
            Body::Decision(d) => (&d.target, (&d.subject).into(), d.verdict.name()),
            Body::Outcome(o) => (&o.target, (&o.subject).into(), o.status.name()),
            Body::Notice(n) => (&n.target, (&n.subject).into(), n.announced.name()),
            Body::ScanRequest(r) => (&r.target, r.id.to_string().into(), "request"),
            Body::ScanShard(s) => (&s.target, format!("{}/{}", s.scan.id, s.index).into(), "shard"),
            Body::ScanReport(r) => (&r.target, r.scan.id.to_string().into(), "report"),
            // Includes the job id, so that a job for a newer state of the file does not wait behind the old one.
            Body::RecoverySegment(s) => (&s.lane, format!("{}/{} {}", s.folder, s.file, s.id).into(), "segment"),
            Body::RecoveryReport(r) => (&r.lane, r.job.to_string().into(), r.state.name()),
            Body::RecoveryOutcome(o) => {
                let folder = o.folder.as_deref().unwrap_or_default();
                (&o.lane, format!("{}/{folder}", o.run).into(), o.state.name())
            }
        }
    }
}
