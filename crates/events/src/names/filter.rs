//! Selects what a command shows.

use super::pattern::SEGMENT;
use super::pattern::parse_printed;
use super::{NameError, Naming, Pattern, PatternSet, unescape};
use crate::split_subscriber;

/// A name in any printed form, or a glob. An ambiguous name matches in all its meanings, so this must not select
/// anything for deletion.
#[derive(Debug, Clone)]
pub struct NameFilter {
    text: String,
    patterns: PatternSet<()>,
}

impl NameFilter {
    /// # Errors
    /// If the scheme is unknown, a segment is empty or the glob is too large.
    pub fn parse(text: &str) -> Result<NameFilter, NameError> {
        let pattern = parse_printed(text)?;
        let is_bare = pattern.naming().is_none() && !pattern.path().contains('/');
        let streams = is_bare.then(|| Pattern::parse_lenient(&format!("{}*/{text}", Naming::JetStream.scheme())));
        let patterns = PatternSet::new(streams.into_iter().chain([pattern]).map(|one| (one, ())).collect());
        Ok(NameFilter { text: unescape(text).into_owned(), patterns: patterns.map_err(|e| NameError::new(text, e))? })
    }

    /// Whether the name is that of this resource or of one that contains it.
    pub fn matches(&self, canonical_subject: &str) -> bool {
        if let Some(path) = canonical_subject.strip_prefix(SEGMENT) {
            return self.matches(&format!("{}{path}", Naming::Pulsar.scheme()));
        }
        let covers = |log: &str, subscriber: Option<&str>| {
            // A topic's own name can look like a subscriber's.
            [log, Naming::split(log).1].iter().any(|name| unescape(name) == self.text)
                || self.patterns.matching(log, &[]).iter().any(|(pattern, ())| pattern.covers_subscription(subscriber))
        };
        covers(canonical_subject, None)
            || split_subscriber(canonical_subject).is_some_and(|(log, name)| covers(log, Some(&name)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_names_match_their_resource_and_no_neighbour() {
        for (text, subject, neighbour) in [
            ("a/b", "persistent://a/b/t?subscription=s", "persistent://a/bb/t"),
            ("a/b", "segment://a/b/t/0000-ffff-0", "segment://a/c/t/0000-ffff-0"),
            ("segment://a/b/t/0000-ffff-0", "segment://a/b/t/0000-ffff-0", "segment://a/b/u/0000-ffff-0"),
            ("a/b/t", "persistent://a/b/t-partition-1?subscription=s", "persistent://a/b/t2"),
            ("a/b/t?subscription=s", "persistent://a/b/t?subscription=s", "persistent://a/b/t?subscription=s2"),
            ("a/b/t?subscription=s", "persistent://a/b/t-partition-0?subscription=s", "persistent://a/b/t"),
            ("a/b/t[", "persistent://a/b/t[", "persistent://a/b/t"),
            (r"a/b/\u{1b}\t", "persistent://a/b/\u{1b}\t", "persistent://a/b/t"),
            (r"a/b/\n\u202e", "persistent://a/b/\\n\u{202e}-partition-0", "persistent://a/b/n"),
            ("ORDERS", "jetstream://SHOP/ORDERS?subscription=c", "jetstream://SHOP/ORDERS2"),
            ("ORD*", "jetstream://$G/ORDERS", "jetstream://$G/EVENTS"),
            ("$G/S/c", "jetstream://$G/S?subscription=c", "jetstream://$G/S"),
            ("east/a,b/c", "hedwig://east/a,b/c", "hedwig://east/a"),
            ("orders-3", "kafka://orders/3", "kafka://orders/30"),
            ("ledger/42", "ledger/42", "ledger/421"),
        ] {
            let filter = NameFilter::parse(text).unwrap();
            assert!(filter.matches(subject) && !filter.matches(neighbour), "{text}");
        }
        assert!(["", "jetstream:///S", "nats://a/b"].iter().all(|text| NameFilter::parse(text).is_err()));
    }
}
