//! Types for the facts that version 1 of the events encodes in texts and numbers. No other code reads the markers.
//!
//! [`ImpliedReader`](crate::ImpliedReader) and [`ByteCount`](crate::ByteCount) do the same for consumer names and sizes.

use serde::{Deserialize, Serialize};

use crate::{
    BROKER_NOT_ASKED, CHANGE_EVENTS_OPEN, Cursor, DELAYED_SUFFIX, DELAYED_UNKNOWN_SUFFIX, Evidence, LEDGER_IDS_BEHIND,
    LastLedger, Loaded, NOT_READ, NOT_REPORTED, Policies, TIME_OMITTED,
};

const OMITTED: &str = "brokers before Pulsar 5.0 cannot safely report the last ledger of an unloaded topic";

/// Why a fact is unknown. It is stored as the text that `Display` gives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Gap<'a> {
    /// It was not read, usually because it cannot change the decision.
    NotRead,
    /// Topic policies: only the broker that has `__change_events` open knows them. It applies them to a trim, but not
    /// to an expiry request.
    ChangeEventsOpen,
    /// The last ledger: its broker gave no usable answer, for this cause.
    NotReported(&'a str),
    /// The last ledger: its broker is too old to be asked.
    Omitted,
    /// Consumers: the topic may be loaded, and no broker was asked.
    BrokerNotAsked,
    /// Any other cause. It allows nothing.
    Other(&'a str),
}

impl<'a> Gap<'a> {
    /// Decodes a stored cause.
    pub fn parse(why: &'a str) -> Gap<'a> {
        match why {
            NOT_READ => Gap::NotRead,
            CHANGE_EVENTS_OPEN => Gap::ChangeEventsOpen,
            OMITTED => Gap::Omitted,
            BROKER_NOT_ASKED => Gap::BrokerNotAsked,
            _ => match why.strip_prefix(NOT_REPORTED) {
                Some(cause) => Gap::NotReported(cause.strip_prefix(": ").unwrap_or(cause)),
                None => Gap::Other(why),
            },
        }
    }
}

impl std::fmt::Display for Gap<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Gap::NotRead => NOT_READ,
            Gap::ChangeEventsOpen => CHANGE_EVENTS_OPEN,
            Gap::NotReported(cause) => return write!(f, "{NOT_REPORTED}: {cause}"),
            Gap::Omitted => OMITTED,
            Gap::BrokerNotAsked => BROKER_NOT_ASKED,
            Gap::Other(why) => why,
        })
    }
}

/// A fact that can be unknown.
pub trait HasGap {
    /// Why the fact is unknown, if it is.
    fn gap(&self) -> Option<Gap<'_>>;
}

impl<T> HasGap for Evidence<T> {
    fn gap(&self) -> Option<Gap<'_>> {
        self.unknown().map(Gap::parse)
    }
}

/// The gap is that of the topic level.
impl HasGap for Policies {
    fn gap(&self) -> Option<Gap<'_>> {
        self.topic_level_unknown.as_deref().map(Gap::parse)
    }
}

impl HasGap for LastLedger {
    fn gap(&self) -> Option<Gap<'_>> {
        if let LastLedger::Unknown { why } = self { Some(Gap::parse(why)) } else { None }
    }
}

impl HasGap for Loaded {
    fn gap(&self) -> Option<Gap<'_>> {
        if let Loaded::Unknown { why } = self { Some(Gap::parse(why)) } else { None }
    }
}

/// Whether a Pulsar cursor has delayed messages. It is stored at the end of the cursor's `progress`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Delayed {
    /// Its node lists none.
    None,
    /// Its node lists some.
    Pending,
    /// The source of the scan does not show them. They are protected like pending ones.
    Unknown,
}

impl Delayed {
    /// The state for a source that shows delayed messages.
    pub fn known(is_pending: bool) -> Delayed {
        if is_pending { Delayed::Pending } else { Delayed::None }
    }

    /// Decodes a `progress`.
    pub fn parse(progress: &str) -> Delayed {
        match progress.ends_with(DELAYED_UNKNOWN_SUFFIX) {
            true => Delayed::Unknown,
            false => Delayed::known(progress.ends_with(DELAYED_SUFFIX)),
        }
    }

    pub(crate) fn of(cursor: &Cursor) -> Delayed {
        cursor.detail.as_ref().map_or(Delayed::None, |detail| Delayed::parse(&detail.progress))
    }

    /// The `progress` of a cursor with this digest.
    pub fn progress(self, digest: impl std::fmt::Display) -> String {
        match self {
            Delayed::None => digest.to_string(),
            Delayed::Pending => format!("{digest}{DELAYED_SUFFIX}"),
            Delayed::Unknown => format!("{digest}{DELAYED_UNKNOWN_SUFFIX}"),
        }
    }
}

/// When a ledger was closed or offloaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LedgerTime {
    /// Milliseconds since 1970.
    At(i64),
    /// The metadata has no time.
    Unset,
    /// The metadata has a time, which a broker's admin API omits.
    Omitted,
}

impl LedgerTime {
    /// Decodes a stored time.
    pub fn parse(ms: i64) -> LedgerTime {
        match ms {
            1.. => LedgerTime::At(ms),
            TIME_OMITTED => LedgerTime::Omitted,
            _ => LedgerTime::Unset,
        }
    }

    /// The number that is stored.
    pub fn stored(self) -> i64 {
        match self {
            LedgerTime::At(ms) => ms,
            LedgerTime::Unset => 0,
            LedgerTime::Omitted => TIME_OMITTED,
        }
    }
}

/// A problem that rules out every action of a scan, not only those in one shard. A report or plan has the text that
/// `Display` gives.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ScanStop {
    /// New ledgers get lower ids than existing ones. Holds the evidence and the next step.
    LedgerIdsBehind(String),
}

impl ScanStop {
    /// Decodes a problem, which may begin with the name of its shard.
    pub fn parse(problem: &str) -> Option<ScanStop> {
        let (_, detail) = problem.split_once(LEDGER_IDS_BEHIND)?;
        Some(ScanStop::LedgerIdsBehind(detail.strip_prefix(": ").unwrap_or(detail).to_owned()))
    }
}

impl std::fmt::Display for ScanStop {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            ScanStop::LedgerIdsBehind(detail) if detail.is_empty() => f.write_str(LEDGER_IDS_BEHIND),
            ScanStop::LedgerIdsBehind(detail) => write!(f, "{LEDGER_IDS_BEHIND}: {detail}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn facts_keep_their_released_encoding() {
        for (gap, stored) in [
            (Gap::NotRead, "not read"),
            (Gap::NotReported("503"), "not reported by the broker: 503"),
            (Gap::ChangeEventsOpen, CHANGE_EVENTS_OPEN),
            (Gap::BrokerNotAsked, BROKER_NOT_ASKED),
            (Gap::Omitted, OMITTED),
            (Gap::Other("not readable"), "not readable"),
        ] {
            assert_eq!((Gap::parse(stored), gap.to_string().as_str()), (gap, stored));
        }
        for (delayed, stored) in
            [(Delayed::None, "1.f"), (Delayed::Pending, "1.f.delayed"), (Delayed::Unknown, "1.f.unknown.delayed")]
        {
            assert_eq!((Delayed::parse(stored), delayed.progress("1.f").as_str()), (delayed, stored));
        }
        for (time, stored) in [(LedgerTime::At(1), 1), (LedgerTime::Unset, 0), (LedgerTime::Omitted, -2)] {
            assert_eq!((LedgerTime::parse(stored), time.stored()), (time, stored));
        }
    }
}
