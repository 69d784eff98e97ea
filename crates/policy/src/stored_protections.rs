//! The protections that operators add with `trimtab protect`.

use std::sync::Arc;

use trimtab_events::Protection;
use trimtab_events::names::{Pattern, PatternSet};

use crate::config::PolicyError;

/// The protections of a store, indexed by name.
#[derive(Debug, Clone, Default)]
pub struct StoredProtections(pub(crate) Arc<PatternSet<Protection>>);

impl StoredProtections {
    /// Indexes protections, including expired ones.
    ///
    /// # Errors
    /// If their globs are too large to compile.
    pub fn new(protections: Vec<Protection>) -> Result<StoredProtections, PolicyError> {
        let entries = protections.into_iter().map(|one| (Pattern::parse_lenient(&one.subject), one)).collect();
        let set = PatternSet::new(entries).map_err(|e| PolicyError(format!("stored protections: {e}")))?;
        Ok(StoredProtections(Arc::new(set)))
    }

    /// The protection of a topic or subscription that ends last. If it has expired, all have.
    pub fn longest(&self, subject: &str, subscription: Option<&str>) -> Option<&Protection> {
        let entries = self.0.matching(subject, &[]).into_iter();
        let covering = entries.filter(|(pattern, _)| pattern.covers_subscription(subscription));
        covering.map(|(_, protection)| protection).max_by_key(|protection| protection.until_ms.unwrap_or(i64::MAX))
    }

    /// An unexpired protection for a canonical name, which may be a subscriber's.
    pub fn find(&self, subject: &str, now_ms: i64) -> Option<&Protection> {
        let longest = match trimtab_events::split_subscriber(subject) {
            Some((log, name)) => self.longest(log, Some(&name)),
            None => self.longest(subject, None),
        };
        longest.filter(|protection| is_active(protection.until_ms, now_ms))
    }
}

pub(crate) fn is_active(until_ms: Option<i64>, now_ms: i64) -> bool {
    until_ms.is_none_or(|until| now_ms < until)
}
