//! Which accounts and streams a scope covers: a tenant is an account, a namespace or a topic a stream.

use trimtab_events::Scope;
use trimtab_events::names::Naming;

use super::names::StreamName;
use trimtab_target_api::filter::{FilterMatches, NameFilter};
use trimtab_target_api::{Class, Result, TargetError};

/// Says what is wrong with a scope, before anybody scans it.
///
/// # Errors
/// When it names what is no stream, or a glob is not valid.
pub fn check_scope(scope: &Scope) -> Result<()> {
    ScopeFilter::new(scope).map(|_| ())
}

/// A scope that was found to be valid.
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
                "several topics by name are looked at in Pulsar only; name one, or give globs".to_owned(),
            ));
        }
        let stream = scope.topic.as_deref().or(scope.namespace.as_deref()).map(|text| {
            Naming::JetStream
                .path(text)
                .and_then(StreamName::of_plain)
                .ok_or_else(|| invalid(format!("{text:?} is not a stream's name; expected jetstream://account/stream")))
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
        self.account.as_deref().is_none_or(|only| only == name)
            && self.stream.as_ref().is_none_or(|only| only.account == name)
    }

    pub(super) fn stream(&self, name: &StreamName) -> bool {
        self.stream.as_ref().is_none_or(|only| only == name) && self.filter.admits(&name.subject())
    }
}
