//! One finding of `status`.

use std::fmt::Display;

use serde::Serialize;
use trimtab_bus::Role;
use trimtab_runtime::internal::printable;

/// The code of a problem in JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// The store may have lost protections, or has some of an unknown target.
    Protections,
    /// An action had an unplanned effect.
    TargetStopped,
    /// The processes of one target are connected to different clusters.
    DifferentClusters,
    DifferentRules,
    UntrustedKey,
    MissingQueue,
    MissingRole,
    /// A role has no process and no queued event, as when it is scaled to zero.
    IdleRole,
    OldWorker,
    NotReady,
    Paused,
    /// A bucket is full or nearly full.
    BucketFull,
    /// A work queue is full or nearly full.
    QueueFull,
    ScanStopped,
    ScanStalled,
    RequestBacklog,
    ScanIncomplete,
    ScanOverdue,
    ActionsStalled,
    ActionsSkipped,
    /// Due work is in progress.
    WorkPending,
    DeadLetters,
    /// Something could not be read.
    Unknown,
    /// The user may not read how full some streams are, as with the permissions of release 0.1.0.
    SizeUnknown,
}

impl Kind {
    /// Whether such a finding leaves the exit code at 0.
    pub fn is_note(self) -> bool {
        matches!(self, Kind::IdleRole | Kind::WorkPending | Kind::SizeUnknown)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Problem {
    pub kind: Kind,
    /// The role that is missing, paused or not ready.
    pub role: Option<&'static str>,
    /// `None` if the problem is not specific to one target.
    target: Option<String>,
    pub message: String,
}

impl Problem {
    pub fn new(kind: Kind, target: Option<&str>, message: &str) -> Problem {
        Problem { kind, role: None, target: target.map(str::to_owned), message: printable(message) }
    }

    pub fn unknown(what: &str, cause: impl Display) -> Problem {
        Problem::new(Kind::Unknown, None, &format!("{what} is unknown: {cause}"))
    }

    pub(super) fn of_role(self, role: Role) -> Problem {
        Problem { role: Some(role.name()), ..self }
    }
}
