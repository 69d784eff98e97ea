//! Which namespaces and topics a scope covers.

use std::collections::HashSet;

use trimtab_events::Scope;
use trimtab_events::names::Naming;

use super::names::TopicName;
use crate::error::{Class, Result, TargetError};
use crate::filter::{FilterMatches, NameFilter};

/// Says what is wrong with a scope, before anybody scans it.
///
/// # Errors
/// When it names what is no topic or namespace, or a glob is not valid.
pub fn check_scope(scope: &Scope) -> Result<()> {
    ScopeFilter::new(scope).map(|_| ())
}

/// A scope that was found to be valid.
#[derive(Debug)]
pub struct ScopeFilter {
    tenant: Option<String>,
    namespace: Option<String>,
    topic: Option<TopicName>,
    /// In order of their namespaces; empty is all.
    topics: Vec<TopicName>,
    names: HashSet<String>,
    filter: NameFilter,
}

impl ScopeFilter {
    pub fn new(scope: &Scope) -> Result<ScopeFilter> {
        let invalid = |why: String| TargetError::new(Class::Invalid, "reading the scope", why);
        let topic = scope.topic.as_deref().map(|topic| {
            TopicName::of_subject(topic).ok_or_else(|| {
                invalid(format!("{topic:?} is not a topic's name; expected persistent://tenant/namespace/topic"))
            })
        });
        if scope.topics.len() > Scope::MOST_TOPICS {
            let (most, named) = (Scope::MOST_TOPICS, scope.topics.len());
            return Err(invalid(format!("it names {named} topics, more than {most}; ask for several scans")));
        }
        let mut topics = Vec::with_capacity(scope.topics.len());
        for topic in &scope.topics {
            topics.push(TopicName::of_subject(topic).ok_or_else(|| {
                invalid(format!("{topic:?} is not a topic's name; expected persistent://tenant/namespace/topic"))
            })?);
        }
        topics.sort_by(|a, b| a.namespace.split('/').cmp(b.namespace.split('/')).then_with(|| a.local.cmp(&b.local)));
        topics.dedup();
        let namespace = scope.namespace.as_deref().map(|text| {
            let path = Naming::Pulsar.path(text).map(|path| path.trim_end_matches('/'));
            let path = path.filter(|path| path.split('/').count() == 2).map(str::to_owned);
            path.ok_or_else(|| invalid(format!("{text:?} is not a namespace; expected tenant/namespace")))
        });
        Ok(ScopeFilter {
            tenant: scope.tenant.clone(),
            namespace: namespace.transpose()?,
            topic: topic.transpose()?,
            names: topics.iter().map(TopicName::subject).collect(),
            topics,
            filter: NameFilter::new(scope).map_err(invalid)?,
        })
    }

    /// Records the inclusions and exclusions that match in `matches`.
    pub fn recording(mut self, matches: &FilterMatches) -> Self {
        self.filter.matches = matches.clone();
        self
    }

    /// The topics that it names, if it does, each once: those of a namespace together, in the order of namespaces.
    pub fn only_topics(&self) -> Option<&[TopicName]> {
        (!self.topics.is_empty()).then_some(&self.topics)
    }

    pub fn only_tenant(&self) -> Option<&str> {
        self.tenant.as_deref()
    }

    pub fn only_namespace(&self) -> Option<&str> {
        self.topic.as_ref().map(|topic| topic.namespace.as_str()).or(self.namespace.as_deref())
    }

    /// Whether it takes namespaces whole or not at all.
    pub fn whole_namespaces(&self) -> bool {
        self.topic.is_none() && self.topics.is_empty() && self.filter.is_empty()
    }

    /// Whether it takes partitioned topics whole or not at all.
    pub fn whole_topics(&self) -> bool {
        self.topics.is_empty()
            && self.topic.as_ref().is_none_or(|topic| topic.partition.is_none())
            && self.filter.is_empty()
    }

    pub fn shard(&self, shard: &str) -> bool {
        self.only_namespace().is_none_or(|only| only == shard)
            && self.tenant.as_deref().is_none_or(|tenant| shard.split('/').next() == Some(tenant))
    }

    pub fn topic(&self, name: &TopicName) -> bool {
        let wanted =
            self.topic.as_ref().is_none_or(|topic| {
                topic.local == name.local || (topic.partition.is_none() && topic.local == name.base())
            }) && (self.names.is_empty() || self.names.contains(&name.subject()));
        wanted && (self.filter.is_empty() || self.filter.admits(&name.subject()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_by_their_exact_names() {
        let named = ["t/b/x", "t/a/p-partition-1", "persistent://t/b/x", "t-1/z/a"];
        let scope = Scope { topics: named.map(str::to_owned).to_vec(), ..Scope::default() };
        let filter = ScopeFilter::new(&scope).unwrap();
        let plain: Vec<_> = filter.only_topics().unwrap().iter().map(TopicName::plain).collect();
        // As tenants and namespaces are listed, not as their names with a slash would be sorted.
        assert_eq!(plain, ["t/a/p-partition-1", "t/b/x", "t-1/z/a"]);
        let covers = |name: &str| filter.topic(&TopicName::of_subject(name).unwrap());
        assert!(covers("t/b/x") && covers("t/a/p-partition-1"));
        assert!(!covers("t/a/p") && !covers("t/a/p-partition-2") && !covers("t/a/x"));
        assert!(!filter.whole_namespaces() && !filter.whole_topics() && !scope.is_all() && !scope.whole_namespaces());
        let many = Scope { topics: vec!["t/a/x".to_owned(); Scope::MOST_TOPICS + 1], ..Scope::default() };
        let odd = Scope { topics: vec!["x".to_owned()], ..Scope::default() };
        assert!(ScopeFilter::new(&many).is_err() && ScopeFilter::new(&odd).is_err());
    }
}
