//! Three-valued observations: present, absent or unknown.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::internal::v1::{Gap, HasGap};

/// The cause of unknown evidence that has not been read, usually because it cannot change the decision.
pub const NOT_READ: &str = "not read";

/// The cause of unknown topic policies when a broker has the namespace's `__change_events` topic open. Its closed
/// ledgers are empty, and only the broker knows the content of the open one. The broker applies those policies to a
/// trim, but not to an expiry request.
///
/// Workers of different releases compare this text, so it must not change.
pub const CHANGE_EVENTS_OPEN: &str = "a broker has the namespace's __change_events topic open, so what was set since \
    then is not in the metadata; give --topic-policies FILE or --ask-brokers";

/// The result of reading one fact from a target.
///
/// An unknown fact always keeps the data. An error, a partial listing and a value that was not read or could not be
/// decoded are all unknown. A fact is absent only if a complete read shows that it does not exist.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "is", content = "value", rename_all = "snake_case", deny_unknown_fields)]
pub enum Evidence<T> {
    /// The value exists and was read.
    Present(T),
    /// A complete read shows that the value does not exist.
    Absent,
    /// The value could not be determined. The text gives the cause.
    Unknown(String),
}

impl<T> Evidence<T> {
    /// The value, if it is present.
    pub fn present(&self) -> Option<&T> {
        match self {
            Evidence::Present(value) => Some(value),
            Evidence::Absent | Evidence::Unknown(_) => None,
        }
    }

    /// Evidence that has not been read. See [`NOT_READ`].
    pub fn not_read() -> Evidence<T> {
        Evidence::Unknown(NOT_READ.to_owned())
    }

    /// Whether the evidence has not been read. See [`NOT_READ`].
    pub fn is_not_read(&self) -> bool {
        self.gap() == Some(Gap::NotRead)
    }

    /// The cause, if the evidence is unknown.
    pub fn unknown(&self) -> Option<&str> {
        match self {
            Evidence::Unknown(why) => Some(why),
            Evidence::Present(_) | Evidence::Absent => None,
        }
    }
}

/// Ends the `progress` of a Pulsar cursor that has pending delayed messages.
pub const DELAYED_SUFFIX: &str = ".delayed";

/// Ends the `progress` of a Pulsar cursor that may have pending delayed messages. It ends with [`DELAYED_SUFFIX`], so
/// the same protections apply.
pub const DELAYED_UNKNOWN_SUFFIX: &str = ".unknown.delayed";

/// Stands for a time that the metadata has, but that a broker's admin API omits.
pub const TIME_OMITTED: i64 = -2;

/// Begins the cause of an unknown last ledger if a broker was asked about it.
pub const NOT_REPORTED: &str = "not reported by the broker";

/// Begins the problem that a scan reports if new ledgers get lower ids than existing ones. Such a scan is stopped.
pub const LEDGER_IDS_BEHIND: &str = "the cluster's ledger id counter is below its existing ledgers";
