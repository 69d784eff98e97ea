//! Selects the accounts and streams in a scope. A tenant means an account, and a namespace or topic means a stream.

use trimtab_events::Scope;
use trimtab_events::names::Naming;

use super::names::{StreamName, encode};
use trimtab_target_api::filter::{FilterMatches, NameFilter};
use trimtab_target_api::{Class, Result, TargetError};

/// The account of a stream that was named without one.
const ANY_ACCOUNT: &str = "*";

/// Validates a scope.
///
/// # Errors
/// If the scope has an invalid stream name, a list of topics or a malformed pattern.
pub fn check_scope(scope: &Scope) -> Result<()> {
    ScopeFilter::new(scope).map(|_| ())
}

/// A validated scope.
pub(super) struct ScopeFilter {
    account: Option<String>,
    stream: Option<StreamName>,
    filter: NameFilter,
}

impl ScopeFilter {
    pub(super) fn new(scope: &Scope) -> Result<ScopeFilter> {
        let invalid = |why: String| TargetError::new(Class::Invalid, "reading the scope", why);
        if !scope.topics.is_empty() {
            return Err(invalid(
                "a list of topics is supported only for Pulsar; specify one stream or glob patterns".to_owned(),
            ));
        }
        let stream = scope.topic.as_deref().or(scope.namespace.as_deref()).map(|text| {
            Naming::JetStream.path(text).and_then(StreamName::of_plain).ok_or_else(|| {
                invalid(format!(
                    "invalid stream name {text:?}; expected 'jetstream://account/stream', quoted in a shell"
                ))
            })
        });
        Ok(ScopeFilter {
            account: scope.tenant.clone(),
            stream: stream.transpose()?,
            filter: NameFilter::new(scope).map_err(invalid)?,
        })
    }

    /// Records the inclusions and exclusions that match in `matches`.
    pub(crate) fn recording(mut self, matches: &FilterMatches) -> Self {
        self.filter.matches = matches.clone();
        self
    }

    pub(super) fn account(&self, name: &str) -> bool {
        self.account.as_deref().is_none_or(|only| only == name || only == encode(name))
            && self.stream.as_ref().is_none_or(|only| only.account == name || only.account == ANY_ACCOUNT)
    }

    pub(super) fn stream(&self, name: &StreamName) -> bool {
        self.stream.as_ref().is_none_or(|only| only.stream == name.stream && self.account(&name.account))
            && self.filter.admits(&name.subject())
    }

    /// Refuses the name of one stream if several accounts have such a stream.
    pub(super) fn require_unique(&self, shards: Vec<String>) -> Result<Vec<String>> {
        if self.stream.is_none() || shards.len() <= 1 {
            return Ok(shards);
        }
        let why = format!("several accounts have this stream; use --topic '{}'", shards.join("' or '"));
        Err(TargetError::new(Class::Invalid, "reading the scope", why))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_without_an_account_must_be_unique() {
        let filter = ScopeFilter::new(&Scope { topic: Some("*/S".to_owned()), ..Scope::default() }).unwrap();
        assert!(filter.stream(&StreamName::new("a", "S")) && !filter.stream(&StreamName::new("a", "T")));
        let refusal = filter.require_unique(vec!["a/S".to_owned(), "b/S".to_owned()]).unwrap_err().to_string();
        assert!(refusal.contains("--topic 'a/S' or 'b/S'"), "{refusal}");
    }
}
