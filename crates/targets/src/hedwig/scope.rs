//! Which topics a scope covers.

use trimtab_events::Scope;
use trimtab_events::names::Naming;

use super::topic::Settings;
use trimtab_target_api::filter::{FilterMatches, NameFilter};
use trimtab_target_api::{Class, Result, TargetError};

/// Validates a scope for a region.
///
/// # Errors
/// If the scope names a tenant, a namespace or another region, or has a malformed pattern.
pub fn check_scope(scope: &Scope, settings: &Settings) -> Result<()> {
    TopicFilter::new(scope, settings).map(|_| ())
}

/// A validated scope.
#[derive(Debug, Clone)]
pub(super) struct TopicFilter {
    region: String,
    topic: Option<String>,
    filter: NameFilter,
}

impl TopicFilter {
    /// # Errors
    /// As [`check_scope`].
    pub(super) fn new(scope: &Scope, settings: &Settings) -> Result<TopicFilter> {
        let invalid = |why: String| TargetError::new(Class::Invalid, "reading the scope", why);
        if scope.tenant.is_some() || scope.namespace.is_some() {
            return Err(invalid("Hedwig has no tenants or namespaces; specify a topic or glob patterns".to_owned()));
        }
        if !scope.topics.is_empty() {
            return Err(invalid(
                "a list of topics is supported only for Pulsar; specify one topic or glob patterns".to_owned(),
            ));
        }
        let topic = scope.topic.as_deref().map(|subject| {
            let full = Naming::Hedwig.path(subject).map(|path| format!("{}{path}", Naming::Hedwig.scheme()));
            full.and_then(|full| settings.topic_of(&full).map(str::to_owned)).ok_or_else(|| {
                invalid(format!(
                    "{subject:?} is not a topic of this region; expected hedwig://{}/topic",
                    settings.region
                ))
            })
        });
        Ok(TopicFilter {
            region: settings.region.clone(),
            topic: topic.transpose()?,
            filter: NameFilter::new(scope).map_err(invalid)?,
        })
    }

    /// Records the inclusions and exclusions that match in `matches`.
    pub(crate) fn recording(mut self, matches: &FilterMatches) -> Self {
        self.filter.matches = matches.clone();
        self
    }

    /// The single topic that the scope names, if any.
    pub(super) fn only(&self) -> Option<&str> {
        self.topic.as_deref()
    }

    /// Whether the scope covers a topic. As in rules, globs match against `region/topic`.
    pub(super) fn topic(&self, name: &str) -> bool {
        if self.topic.as_deref().is_some_and(|only| only != name) {
            return false;
        }
        self.filter.is_empty() || self.filter.admits(&format!("{}{}/{name}", Naming::Hedwig.scheme(), self.region))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scope_selects_topics_and_rejects_invalid_names() {
        let settings = Settings { region: "r".to_owned(), ..Settings::default() };
        let covers = |scope: &Scope, name: &str| TopicFilter::new(scope, &settings).unwrap().topic(name);
        assert!(covers(&Scope::default(), "ns/t"));
        let one = Scope { topic: Some("hedwig://r/ns/t".to_owned()), ..Scope::default() };
        assert!(covers(&one, "ns/t") && !covers(&one, "ns/t2") && !covers(&one, "ns"));
        let globs =
            Scope { include: vec!["r/ns/*".to_owned()], exclude: vec!["r/ns/x*".to_owned()], ..Scope::default() };
        assert!(covers(&globs, "ns/t") && !covers(&globs, "ns/x1") && !covers(&globs, "t"));
        for invalid_scope in [
            Scope { tenant: Some("t".to_owned()), ..Scope::default() },
            Scope { topic: Some("t".to_owned()), ..Scope::default() },
            Scope { topic: Some("hedwig://other/t".to_owned()), ..Scope::default() },
            Scope { include: vec!["[".to_owned()], ..Scope::default() },
            Scope { topics: vec!["hedwig://r/ns/t".to_owned()], ..Scope::default() },
        ] {
            assert!(TopicFilter::new(&invalid_scope, &settings).is_err(), "{invalid_scope:?}");
        }
    }
}
