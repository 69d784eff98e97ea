//! Who or what requested a scan.

use std::fmt::{self, Display};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::Trigger;

/// Who or what requested a scan. No name is authenticated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case", deny_unknown_fields)]
#[allow(missing_docs, reason = "the variants describe their fields")]
pub enum Cause {
    /// A command, with its user and host.
    Command { by: Option<String> },
    /// A webhook call, with its `Trimtab-By` header.
    Http { by: Option<String> },
    /// A NATS request, with its `Trimtab-By` header.
    Nats { by: Option<String> },
    /// The firing alerts of one notification that name the same scope.
    Alert { alerts: Vec<Alert> },
    /// The timer for full scans.
    Timer,
    /// A follow-up action became due.
    Revisit,
    /// The target's metadata changed.
    Change,
    /// Topics became due.
    Due,
    /// Changes may have been missed.
    CatchUp,
    /// A user confirmed a stopped scan.
    Approval { scan: Uuid, by: String },
    /// An earlier scan left work undone.
    Repeat { scan: Uuid },
}

/// An alert of Alertmanager.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Alert {
    /// The label `alertname`.
    pub name: Option<String>,
    /// Alertmanager's hash of the labels.
    pub fingerprint: Option<String>,
}

impl Cause {
    /// The cause of a request of which only the kind and perhaps the user are known.
    pub fn of(trigger: Trigger, by: Option<String>) -> Cause {
        match trigger {
            Trigger::Cli => Cause::Command { by },
            Trigger::Http => Cause::Http { by },
            Trigger::Nats => Cause::Nats { by },
            Trigger::Alert => Cause::Alert { alerts: Vec::new() },
            Trigger::Timer => Cause::Timer,
            Trigger::Revisit => Cause::Revisit,
            Trigger::Change => Cause::Change,
            Trigger::Due => Cause::Due,
            Trigger::CatchUp => Cause::CatchUp,
        }
    }

    /// The kind of the scan request.
    pub fn trigger(&self) -> Trigger {
        match self {
            Cause::Command { .. } => Trigger::Cli,
            Cause::Http { .. } => Trigger::Http,
            Cause::Nats { .. } => Trigger::Nats,
            Cause::Alert { .. } => Trigger::Alert,
            Cause::Timer => Trigger::Timer,
            Cause::Revisit | Cause::Approval { .. } | Cause::Repeat { .. } => Trigger::Revisit,
            Cause::Change => Trigger::Change,
            Cause::Due => Trigger::Due,
            Cause::CatchUp => Trigger::CatchUp,
        }
    }

    /// The value of `kind`.
    pub fn kind(&self) -> String {
        serde_json::json!(self)["kind"].as_str().unwrap_or_default().to_owned()
    }

    /// The user, if one is named.
    pub fn by(&self) -> Option<&str> {
        match self {
            Cause::Command { by } | Cause::Http { by } | Cause::Nats { by } => by.as_deref(),
            Cause::Approval { by, .. } => Some(by),
            _ => None,
        }
    }

    /// The scan whose work the requested one continues.
    pub fn earlier_scan(&self) -> Option<Uuid> {
        match self {
            Cause::Approval { scan, .. } | Cause::Repeat { scan } => Some(*scan),
            _ => None,
        }
    }
}

impl Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Cause::Command { .. } => f.write_str("command"),
            Cause::Http { .. } => f.write_str("webhook call"),
            Cause::Nats { .. } => f.write_str("NATS request"),
            Cause::Alert { alerts } if alerts.is_empty() => f.write_str("alert"),
            Cause::Alert { alerts } => f.write_str(&Vec::from_iter(alerts.iter().map(Alert::to_string)).join(", ")),
            Cause::Timer => f.write_str("timer"),
            Cause::Revisit => f.write_str("revisit after an earlier action"),
            Cause::Change => f.write_str("metadata change"),
            Cause::Due => f.write_str("topics that became due"),
            Cause::CatchUp => f.write_str("catch-up after missed changes"),
            Cause::Approval { scan, .. } => write!(f, "approval of scan {scan}"),
            Cause::Repeat { scan } => write!(f, "repeat of scan {scan}"),
        }?;
        self.by().map_or(Ok(()), |by| write!(f, " by {by}"))
    }
}

impl Display for Alert {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "alert {}", self.name.as_deref().unwrap_or("without a name"))?;
        self.fingerprint.iter().try_for_each(|fingerprint| write!(f, " ({fingerprint})"))
    }
}
