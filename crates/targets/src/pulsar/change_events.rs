//! What the metadata shows about the topic policies in a namespace's `__change_events`.

use std::collections::BTreeMap;
use std::sync::Arc;

use trimtab_events::internal::v1::Gap;
use trimtab_events::{LastLedger, LedgerInfo};

use super::policies::{TopicLevel, TopicPolicies};
use crate::managed_ledger::cursor_info;

pub(super) const COMPACTION_CURSOR: &str = "__compaction";

/// The contents of one partition. The maximum over all partitions describes the namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Contents {
    #[default]
    Empty,
    /// Empty except for an open ledger, whose length only its broker knows.
    Open,
    Policies,
    Unreadable(String),
}

pub(super) fn is_change_events(encoded: &str) -> bool {
    encoded == "__change_events" || encoded.starts_with("__change_events-partition-")
}

impl Contents {
    pub(super) fn of_ledgers(list: &[LedgerInfo], last: &LastLedger) -> Contents {
        let Some((last_info, before)) = list.split_last() else { return Contents::Empty };
        let listed_empty = before.iter().all(|info| info.entries == Some(0)) && last_info.entries.unwrap_or(0) == 0;
        match last {
            _ if !listed_empty => Contents::Policies,
            LastLedger::Closed { entries: 0, .. } => Contents::Empty,
            LastLedger::Closed { .. } => Contents::Policies,
            LastLedger::Open => Contents::Open,
            LastLedger::Missing => {
                Contents::Unreadable(format!("ledger {} is missing; check --bookkeeper-metadata", last_info.id))
            }
            LastLedger::Unknown { why } => Contents::Unreadable(why.clone()),
        }
    }

    /// The topic has no retention, so after compaction its policies exist only in the compacted ledger.
    pub(super) fn of_compaction_cursor(list: &[LedgerInfo], value: &[u8]) -> Contents {
        let cursor = match cursor_info(value) {
            Ok(cursor) => cursor,
            Err(e) => return Contents::Unreadable(format!("cursor {COMPACTION_CURSOR}: {e}")),
        };
        // A cursor ledger can hide a later compaction. That matters once a ledger after the stored position is gone.
        let trimmed_since = list.first().is_none_or(|first| cursor.mark_delete.ledger < first.id);
        let may_be_compacted = cursor.has_compacted_ledger() || (cursor.lower_bound() && trimmed_since);
        if may_be_compacted { Contents::Policies } else { Contents::Empty }
    }

    /// Combines the sources of topic policies. The `--topic-policies` file stands in only for `__change_events`.
    pub(super) fn topic_level(
        &self,
        stored: BTreeMap<String, TopicPolicies>,
        file: Option<&Arc<BTreeMap<String, TopicPolicies>>>,
    ) -> TopicLevel {
        match (self, file) {
            (Contents::Empty, _) => TopicLevel::Known(Arc::new(stored)),
            (_, Some(file)) if stored.is_empty() => TopicLevel::Known(file.clone()),
            (_, Some(file)) => TopicLevel::Known(Arc::new(BTreeMap::clone(file).into_iter().chain(stored).collect())),
            (Contents::Open, None) if stored.is_empty() => TopicLevel::Unknown(Gap::ChangeEventsOpen.to_string()),
            (Contents::Open | Contents::Policies, None) => TopicLevel::Unknown(
                "they are kept in the namespace's __change_events topic; give --topic-policies FILE or --ask-brokers"
                    .to_owned(),
            ),
            (Contents::Unreadable(why), None) => TopicLevel::Unknown(format!("cannot read __change_events: {why}")),
        }
    }
}
