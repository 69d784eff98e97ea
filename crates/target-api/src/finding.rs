//! The results of the read-only checks that `trimtab doctor` runs on a target.

use std::time::SystemTime;

use serde::Serialize;

use crate::error::{Class, TargetError};

/// The result of a check, ordered from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Grade {
    /// The check passed.
    Good,
    /// The setup may be intended, but an operator should review it.
    Doubtful,
    /// Something will not work.
    Bad,
}

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The name of the check.
    pub what: String,
    /// The severity of the result.
    pub grade: Grade,
    /// The human-readable result.
    pub says: String,
    /// The operator's next step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advice: Option<String>,
}

/// The advice for a request that ZooKeeper refuses.
pub const ZK_RIGHTS: &str =
    "set zk_digest_file or zk_sasl_file in the configuration to an identity that may read all nodes";

impl Finding {
    /// A check that passed.
    pub fn good(what: impl Into<String>, message: impl Into<String>) -> Finding {
        Finding { what: what.into(), grade: Grade::Good, says: message.into(), advice: None }
    }

    /// A result that an operator should review.
    pub fn doubtful(what: impl Into<String>, message: impl Into<String>, advice: impl Into<String>) -> Finding {
        Finding { what: what.into(), grade: Grade::Doubtful, says: message.into(), advice: Some(advice.into()) }
    }

    /// A check that failed.
    pub fn bad(what: impl Into<String>, message: impl Into<String>, advice: impl Into<String>) -> Finding {
        Finding { what: what.into(), grade: Grade::Bad, says: message.into(), advice: Some(advice.into()) }
    }

    /// A check that failed with an error. `refused` is the advice if the target refused the request.
    pub fn failed(what: impl Into<String>, e: &TargetError, refused: &str) -> Finding {
        let advice = match e.class {
            Class::Refused => refused,
            Class::Transient => "check that the servers are running and reachable from this host, then try again",
            Class::Gone | Class::Invalid => "check the address and the names in the configuration",
            Class::Bug => "report this as a bug",
        };
        Finding::bad(what, e.to_string(), advice)
    }
}

/// Compares a remote clock, which currently reads `there`, with the local one. Decisions depend on both.
pub fn clock(what: impl Into<String>, there: SystemTime) -> Finding {
    let (skew, direction) = match there.duration_since(SystemTime::now()) {
        Ok(ahead) => (ahead, "ahead of"),
        Err(behind) => (behind.duration(), "behind"),
    };
    let message = format!("{:.1} s {direction} this host's clock", skew.as_secs_f64());
    let advice =
        "synchronise both hosts with NTP; ages are computed from the target's timestamps and this host's clock";
    match skew.as_secs() {
        0..5 => Finding::good(what, message),
        5..60 => Finding::doubtful(what, message, advice),
        _ => Finding::bad(what, message, advice),
    }
}
