//! The events and documents that trimtab's workers exchange. This crate only defines data and does no IO.
//!
//! Each event family has its own file. [`Event`] is the envelope (CloudEvents 1.0, structured JSON mode) and [`Body`]
//! is its payload. [`schema::all`] generates the files in `schemas/` from these types, and their doc comments become
//! the descriptions.
//!
//! To embed trimtab in a program, use `trimtab::api`. This crate keeps its released items for compatibility; its
//! `internal` module is unsupported.

mod accounting;
mod body;
mod candidate;
mod compat;
mod data;
mod decision;
mod disk;
mod disk_event;
mod envelope;
mod evidence;
mod ids;
#[doc(hidden)]
pub mod internal;
mod jetstream;
mod jetstream_readers;
mod ledger;
mod ledger_ids;
pub mod names;
mod notice;
mod orphan;
mod outcome;
mod plan;
mod recovery;
mod replication;
mod scan;
pub mod schema;
pub mod secret;
mod storage;
pub mod subjects;
mod subscriber;
mod survey;

pub use accounting::{Accounting, NotEvaluated};
pub use body::{Body, Invalid};
pub use candidate::{Candidate, LedgerPage, MAX_PAGE, OrphanPage, Page, SubscriberPage};
pub use data::Data;
pub use decision::{Consume, Decision, Expire, Holder, Reason, Stale, Verdict};
pub use disk::{
    BookieStatus, CauseBytes, CompactionSettings, DamagedLog, DiskCause, DiskForecast, DiskReport, DiskSource,
    EntryLogReads, ForecastStage, HeldBytes, LedgerDirectory, ThresholdForecast, TopicDiskUsage,
};
pub use disk_event::PublishedDiskReport;
pub use envelope::{Event, MAX_EVENT_BYTES, Trace};
pub use evidence::{
    CHANGE_EVENTS_OPEN, DELAYED_SUFFIX, DELAYED_UNKNOWN_SUFFIX, Evidence, LEDGER_IDS_BEHIND, NOT_READ, NOT_REPORTED,
    TIME_OMITTED,
};
pub use ids::{SHARDS, decision_id, event_id, key_of, shard_of};
pub use jetstream::{
    Aged, DeliverPolicy, JetStreamConsumer, JetStreamRest, JetStreamStream, StreamOwner, StreamRetention,
};
pub use jetstream_readers::ImpliedReader;
pub use ledger::{
    Cursor, CursorDetail, CursorKind, LastLedger, LedgerCandidate, LedgerInfo, Level, Loaded, Offload, Partition,
    Policies, Position, Retention, Seen, Setting, SubscriptionStats, TopicClass,
};
pub use ledger_ids::{LedgerSet, abridge_ledgers, is_abridgement, show_ledgers};
pub use notice::{Announced, Notice};
pub use orphan::{
    Ceiling, DeleteOrphan, Guard, GuardKind, LedgerContent, LedgerOwner, LedgerReference, LedgerStage, Marks,
    NamespaceState, OrphanCandidate, OwnedKind, ReferenceKind, Sighting, TargetClock, ledger_of_subject,
    ledger_subject,
};
pub use outcome::{Outcome, Status, TopicState};
pub use plan::{PLAN_FORMAT, Plan, PlanDocument, PlanItem, PlanNotes, PlanTotals};
pub use recovery::{
    FileSeen, RecoveryCut, RecoveryOutcome, RecoveryReport, RecoverySegment, RecoveryState, RecoveryWork, SegmentFound,
    SideFile, lane_of,
};
pub use replication::Replication;
pub use scan::{Proposed, ScanRef, ScanReport, ScanRequest, ScanShard, Scope, Trigger};
pub use storage::{ByteCount, STORAGE, STORAGE_AFTER_TRIM, StorageTotals};
pub use subscriber::{
    BROKER_NOT_ASKED, HedwigHub, HedwigPointer, HedwigRange, HedwigTopic, History, Log, Mark, ObservedPosition,
    Protection, Subscriber, SubscriberCandidate, SubscriberClass, split_subscriber, subscriber_subject,
};
pub use survey::{Comparison, Kept, Missing, SurveyReport, Unread};

#[allow(deprecated, reason = "released name")]
pub use crate::compat::Stood;
#[allow(deprecated, reason = "released name")]
pub use crate::compat::Told;
