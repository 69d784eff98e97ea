//! Which namespaces and topics a scope covers.

use std::collections::HashSet;

use trimtab_events::Scope;
use trimtab_events::names::Naming;

use super::names::TopicName;
use crate::error::{Class, Result, TargetError};
use crate::filter::{FilterMatches, NameFilter};

/// Validates a scope before it is scanned.
///
/// # Errors
/// If a topic name, namespace or glob is invalid.
pub fn check_scope(scope: &Scope) -> Result<()> {
    ScopeFilter::new(scope).map(|_| ())
}

/// A validated scope.
#[derive(Debug)]
pub struct ScopeFilter {
    tenant: Option<String>,
    namespace: Option<String>,
    topic: Option<TopicName>,
    /// Sorted by namespace. Empty if the scope has no list of topics.
    topics: Vec<TopicName>,
    names: HashSet<String>,
    filter: NameFilter,
}

impl ScopeFilter {
    /// Validates and compiles a scope.
    ///
    /// # Errors
    /// If a topic name, namespace or glob is invalid.
    pub fn new(scope: &Scope) -> Result<ScopeFilter> {
        let invalid = |why: String| TargetError::new(Class::Invalid, "reading the scope", why);
        let parse = |topic: &String| {
            TopicName::of_subject(topic).ok_or_else(|| {
                invalid(format!("{topic:?} is not a topic name; expected persistent://tenant/namespace/topic"))
            })
        };
        if scope.topics.len() > Scope::MOST_TOPICS {
            let (most, named) = (Scope::MOST_TOPICS, scope.topics.len());
            return Err(invalid(format!(
                "{named} topics are listed, and the limit is {most}; split them into several scans"
            )));
        }
        let mut topics = scope.topics.iter().map(parse).collect::<Result<Vec<_>>>()?;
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
            topic: scope.topic.as_ref().map(parse).transpose()?,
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

    /// The scope's list of topics, if it has one, without duplicates and sorted by namespace.
    pub fn only_topics(&self) -> Option<&[TopicName]> {
        (!self.topics.is_empty()).then_some(&self.topics)
    }

    /// The tenant that the scope is restricted to.
    pub fn only_tenant(&self) -> Option<&str> {
        self.tenant.as_deref()
    }

    /// The namespace that the scope, or its single topic, is restricted to.
    pub fn only_namespace(&self) -> Option<&str> {
        self.topic.as_ref().map(|topic| topic.namespace.as_str()).or(self.namespace.as_deref())
    }

    /// The namespaces to scan, if the scope names them, so that none have to be listed.
    pub fn named_shards(&self) -> Option<Vec<String>> {
        let Some(topics) = self.only_topics() else { return Some(vec![self.only_namespace()?.to_owned()]) };
        let mut shards: Vec<String> = topics.iter().map(|topic| topic.namespace.clone()).collect();
        shards.dedup();
        shards.retain(|shard| self.shard(shard));
        Some(shards)
    }

    /// Whether the scope covers each namespace either completely or not at all.
    pub fn whole_namespaces(&self) -> bool {
        self.topic.is_none() && self.topics.is_empty() && self.filter.is_empty()
    }

    /// Whether the scope covers each partitioned topic either completely or not at all.
    pub fn whole_topics(&self) -> bool {
        self.topics.is_empty()
            && self.topic.as_ref().is_none_or(|topic| topic.partition.is_none())
            && self.filter.is_empty()
    }

    /// Whether the scope includes this namespace.
    pub fn shard(&self, shard: &str) -> bool {
        self.only_namespace().is_none_or(|only| only == shard)
            && self.tenant.as_deref().is_none_or(|tenant| shard.split('/').next() == Some(tenant))
    }

    /// Whether the scope includes this topic, given that it includes the topic's namespace.
    pub fn topic(&self, name: &TopicName) -> bool {
        self.names_topic(name) && (self.filter.is_empty() || self.filter.admits(&name.subject()))
    }

    pub(crate) fn ledger(&self, subject: &str, owner: Option<&TopicName>) -> bool {
        let Some(name) = owner else {
            return self.tenant.is_none() && self.named_shards().is_none() && self.filter.includes(subject);
        };
        if !self.shard(&name.namespace) {
            return false;
        }
        let by_id = self.names_topic(name) && self.filter.includes(subject);
        self.topic(name) || (by_id && self.filter.apply_exclusions(&name.subject(), true))
    }

    fn names_topic(&self, name: &TopicName) -> bool {
        self.topic
            .as_ref()
            .is_none_or(|topic| topic.local == name.local || (topic.partition.is_none() && topic.local == name.base()))
            && (self.names.is_empty() || self.names.contains(&name.subject()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_list_matches_exact_names_only() {
        let named = ["t/b/x", "t/a/p-partition-1", "persistent://t/b/x", "t-1/z/a"];
        let scope = Scope { topics: named.map(str::to_owned).to_vec(), ..Scope::default() };
        let filter = ScopeFilter::new(&scope).unwrap();
        let plain: Vec<_> = filter.only_topics().unwrap().iter().map(TopicName::plain).collect();
        // Sorted by tenant and then namespace, which differs from sorting the joined names.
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
