//! The public paths of release 0.1.0. Each item lives in the crate that its re-export names.

#![allow(deprecated, clippy::disallowed_types, reason = "released names")]

pub(crate) mod config;

#[doc(hidden)]
pub mod activity {
    pub use trimtab_state::activity::{Activity, Cleared, Room, ShardWatch, Watch};
}

#[doc(hidden)]
pub mod apply {
    pub use trimtab_executor::apply::carry_out;
}

#[doc(hidden)]
pub mod clock {
    pub use trimtab_runtime::clock::{Clock, ago, timestamp};
}

#[doc(hidden)]
pub mod console {
    pub use trimtab_console::{Access, Console, ConsoleParts, Grade, Hands, new_token, openapi, routes};
}

#[doc(hidden)]
pub mod follow {
    pub use trimtab_scanner::follow::{FollowState, Follower, FollowerParts};
}

#[doc(hidden)]
pub mod journal {
    pub use trimtab_runtime::journal::{
        Chain, Disk, Entry, Journal, JournalError, Place, Record, RecordKind, Tail, read, read_at, verify,
    };
}

#[doc(hidden)]
pub mod metrics {
    pub use trimtab_runtime::metrics::{
        ALL, BEYOND, BUILD, CHECK, Counts, DEAD, DECISIONS, Declared, EVENTS, FOLLOW_CATCH_UPS, FOLLOW_CHANGES,
        FOLLOW_DUE, FOLLOW_LAG, FOLLOW_REQUESTS, FOLLOW_WATCHING, FREED, FollowMetrics, HANDLE, Kind, LEDGERS, Label,
        Level, Metrics, OPERATIONS, OUTCOMES, QUEUE, RECORD_FAILURES, RECOVERY_DONE, RECOVERY_PARTITIONS,
        RECOVERY_PARTITIONS_DONE, RECOVERY_RATE, RECOVERY_READ, RECOVERY_REFUSED, RECOVERY_REMAINING, RECOVERY_RUNS,
        RECOVERY_SEGMENTS, RECOVERY_SEGMENTS_DONE, RECOVERY_SIZE, RECOVERY_VERIFIED, RecoveryMetrics, SCAN_ACTS,
        SCAN_CANDIDATES, SCAN_COMPLETE, SCAN_INTERVAL, SCAN_PROPOSED, SCAN_SEEN, SCAN_STOPPED, SCAN_TOPICS,
        SCAN_UNKNOWN, SCANS, SKIPPED, Times, Values, table,
    };
}

#[doc(hidden)]
pub mod notify {
    pub use trimtab_audit::notify::Notify;
}

#[doc(hidden)]
pub mod once {
    pub use trimtab_scanner::once::{Judgement, Once, Ran};
}

#[doc(hidden)]
pub mod openmetrics {
    pub use trimtab_runtime::openmetrics::{CONTENT_TYPE, begin, page, wanted};
}

#[doc(hidden)]
pub mod plan {
    pub use trimtab_scanner::plan::{Planned, Planner, Planning, Spool, stopped};
}

#[doc(hidden)]
pub mod recovery {
    pub use trimtab_recovery_worker::{
        LogDirLane, OverBus, OverOptions, Place, RecoveryProgress, Run, Segments, SideError, Stand, Teller, build,
        open, outcomes, this_host,
    };
}

#[doc(hidden)]
pub mod retry {
    pub use trimtab_runtime::retry::Delays;
}

#[doc(hidden)]
pub mod scans {
    pub use trimtab_state::scans::{
        Budget, Gate, Leader, Merged, Part, Progress, Revisit, SHARDS_PAGE, Scans, Tally, Whole, over_caps, shrunk,
        skewed,
    };
}

#[doc(hidden)]
pub mod share {
    pub use trimtab_state::quota::{Limited, Paced, Share, Sharing};
}

#[doc(hidden)]
pub mod sign {
    pub use trimtab_runtime::sign::{Desk, SignError, Signer, Trusted};
}

#[doc(hidden)]
pub mod telemetry {
    pub use trimtab_runtime::telemetry::{Telemetry, TelemetryError, follow, link, start, trace_id, trace_of};
}

#[doc(hidden)]
pub mod triggers {
    #[cfg(feature = "nats")]
    pub use crate::scan_requests::REQUEST_SUBJECT;
    pub use trimtab_scanner::triggers::{Triggers, scopes_of};

    /// Answers scan requests until `stop` is cancelled. If several scanners listen, each request goes to one of them.
    #[cfg(feature = "nats")]
    pub async fn answer_requests(
        client: async_nats::Client,
        triggers: Triggers,
        stop: tokio_util::sync::CancellationToken,
    ) {
        crate::scan_requests::answer_requests_on(client, REQUEST_SUBJECT.to_owned(), vec![triggers], stop).await;
    }
}

#[doc(hidden)]
pub mod wishes {
    pub use trimtab_state::protections::Wishes;
}

#[doc(hidden)]
pub mod worker {
    pub use trimtab_runtime::worker::{Failure, LoopOptions, Out, Worker, run, short};
}

#[doc(hidden)]
pub mod workers {
    pub use trimtab_audit::Audit;
    pub use trimtab_decider::Decider;
    pub use trimtab_executor::{Executor, ExecutorParts};
    pub use trimtab_recovery_worker::{RecoveryParts, RecoveryWorker};
    pub use trimtab_runtime::worker::source;
    pub use trimtab_scanner::{Scanner, ScannerParts};
}
