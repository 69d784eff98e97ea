//! Finds the patterns that cover a resource.

use std::collections::HashMap;

use super::pattern::decode;
use super::{Alias, Naming, Pattern, partitioned_topic_of, unescape};
use crate::internal::glob::{GlobIndex, SubscriptionIndex};

/// Patterns with a value each, indexed so that a lookup does not slow down with their number.
#[derive(Debug, Clone)]
pub struct PatternSet<T> {
    entries: Vec<(Pattern, T)>,
    /// The entries that differ only in their subscription. `literals` and `globs` lead to these groups.
    groups: Vec<SubscriptionIndex>,
    literals: HashMap<String, Vec<usize>>,
    globs: GlobIndex,
    names_ledgers: bool,
}

impl<T> Default for PatternSet<T> {
    fn default() -> Self {
        let (entries, groups, literals, globs) = Default::default();
        PatternSet { entries, groups, literals, globs, names_ledgers: false }
    }
}

/// The entries of [`PatternSet::matching`] that cover the whole resource or one of these subscriptions.
pub fn matching_subscriptions<'a, T>(
    set: &'a PatternSet<T>,
    subject: &str,
    aliases: &[Alias],
    names: &[&str],
) -> Vec<&'a (Pattern, T)> {
    let mut found = set.find(subject, aliases, Some(names));
    found.retain(|(pattern, _)| {
        pattern.subscription().is_none() || names.iter().any(|name| pattern.covers_subscription(Some(name)))
    });
    found
}

impl<T> PatternSet<T> {
    /// Indexes the patterns.
    ///
    /// # Errors
    /// If the globs are too large to compile.
    pub fn new(entries: Vec<(Pattern, T)>) -> Result<PatternSet<T>, globset::Error> {
        let mut set = PatternSet { entries, ..PatternSet::default() };
        let (mut globs, mut groups) = (Vec::new(), HashMap::new());
        for (at, (pattern, _)) in set.entries.iter().enumerate() {
            let index = *groups.entry((pattern.text(), pattern.subscription().is_some())).or_insert(set.groups.len());
            let is_new = index == set.groups.len();
            set.groups.resize_with(groups.len(), SubscriptionIndex::default);
            set.groups[index].add(pattern.subscription(), at);
            if !is_new {
                continue;
            }
            set.names_ledgers |= pattern.names_ledgers();
            for literal in pattern.literals() {
                set.literals.entry(literal).or_default().push(index);
            }
            if let Some(glob) = &pattern.glob {
                glob.check_compiles()?;
                globs.push((glob.clone(), index));
            }
        }
        set.globs = globs.into_iter().collect();
        Ok(set)
    }

    /// All entries, in the order given.
    pub fn entries(&self) -> &[(Pattern, T)] {
        &self.entries
    }

    /// Whether any pattern names ledgers by ID.
    pub fn names_ledgers(&self) -> bool {
        self.names_ledgers
    }

    /// The entries that match a topic, stream or ledger or one of its parents, in the order given.
    ///
    /// This includes patterns for single subscriptions; filter with [`Pattern::covers_subscription`].
    pub fn matching(&self, subject: &str, aliases: &[Alias]) -> Vec<&(Pattern, T)> {
        self.find(subject, aliases, None)
    }

    fn find(&self, subject: &str, aliases: &[Alias], subscriptions: Option<&[&str]>) -> Vec<&(Pattern, T)> {
        if self.entries.is_empty() {
            return Vec::new();
        }
        let (naming, path) = Naming::split(subject);
        let mut found = Vec::new();
        self.collect(path, &mut found);
        if path.contains('%') {
            self.collect(&decode(path), &mut found);
        }
        if path.contains('\\') {
            self.collect(&unescape(path), &mut found);
        }
        if let Some((top, rest)) = path.split_once('/') {
            // The systems' own tools print a stream without its account, and a partition as its directory.
            let short_names = match naming {
                Some(Naming::JetStream) => vec![rest.into(), decode(rest)],
                Some(Naming::Kafka) => vec![format!("{top}-{rest}").into()],
                _ => Vec::new(),
            };
            found.extend(short_names.iter().filter_map(|name| self.literals.get(&**name)).flatten());
            for alias in aliases.iter().filter(|alias| alias.canonical == top) {
                self.collect(&format!("{}/{rest}", alias.name), &mut found);
            }
        }
        found.sort_unstable();
        found.dedup();
        for group in std::mem::take(&mut found).into_iter().map(|index| &self.groups[index]) {
            match subscriptions {
                Some(names) => group.collect(names, &mut found),
                None => found.extend(group.all()),
            }
        }
        found.sort_unstable();
        found.dedup();
        let entries = found.into_iter().map(|index| &self.entries[index]);
        entries.filter(|(pattern, _)| pattern.naming().is_none() || pattern.naming() == naming).collect()
    }

    fn collect(&self, path: &str, found: &mut Vec<usize>) {
        let globs = Vec::from_iter(self.globs.candidates(path));
        let parents = path.match_indices('/').map(|(end, _)| &path[..end]);
        for name in parents.chain(partitioned_topic_of(path)).chain([path]) {
            found.extend(self.literals.get(name).into_iter().flatten());
            found.extend(globs.iter().filter(|(glob, _)| glob.is_match(name)).map(|(_, entry)| entry));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn covers(text: &str, subject: &str, subscription: Option<&str>) -> bool {
        let set = PatternSet::new(vec![(Pattern::parse_strict(text).unwrap(), ())]).unwrap();
        let aliases = [Alias { canonical: "AKEY".into(), name: "shop".into() }];
        set.matching(subject, &aliases).iter().any(|(pattern, ())| pattern.covers_subscription(subscription))
    }

    #[test]
    fn a_pattern_covers_its_children_and_not_its_neighbours() {
        for (text, covered, neighbour) in [
            ("acme", "persistent://acme/a/t", "persistent://acme2/a/t"),
            (" acme/a/ ", "persistent://acme/a/t", "persistent://acme/ab/t"),
            ("acme/*", "persistent://acme/a/t", "persistent://other/acme/t"),
            ("persistent://acme/a/*", "persistent://acme/a/t", "hedwig://acme/a/t"),
            ("acme/a/t", "persistent://acme/a/t-partition-12", "persistent://acme/a/t-partition-x"),
            ("acme/a/t-partition-1", "persistent://acme/a/t-partition-1", "persistent://acme/a/t-partition-10"),
            ("acme/a/t[1]", "persistent://acme/a/t[1]", "persistent://acme/a/t2"),
            ("persistent://acme/a/t[", "persistent://acme/a/t[", "persistent://acme/a/t"),
            ("paid", "persistent://public/default/paid", "persistent://acme/a/paid"),
            ("ORDERS", "jetstream://$G/ORDERS", "jetstream://$G/ORDERS2"),
            ("ORDERS", "jetstream://AKEY/ORDERS", "jetstream://AKEY/ORDERS2"),
            ("$G/ORDERS/**", "jetstream://$G/ORDERS", "jetstream://$G/EVENTS"),
            ("jetstream://ORDERS", "jetstream://$G/ORDERS", "persistent://public/default/ORDERS"),
            ("$G/A#B", "jetstream://$G/A%23B", "jetstream://$G/A"),
            ("shop/*", "jetstream://AKEY/ORDERS", "jetstream://BKEY/ORDERS"),
            ("hedwig://east", "hedwig://east/mail", "hedwig://west/mail"),
            ("kafka://orders", "kafka://orders/3", "kafka://orders2/3"),
            ("kafka://orders/3", "kafka://orders/3", "kafka://orders/30"),
            ("kafka://acme", "kafka://acme/0", "persistent://acme/a/t"),
            ("orders.*", "kafka://orders.eu/0", "kafka://mail/0"),
            ("ledger/42", "ledger/42", "ledger/421"),
        ] {
            assert!(covers(text, covered, None) && covers(text, covered, Some("s")), "{text}");
            assert!(!covers(text, neighbour, None), "{text}");
        }
    }

    #[test]
    fn a_subscription_pattern_does_not_cover_its_topic() {
        for (text, subject, name) in [
            ("acme/a/t?subscription=a%2Fb", "persistent://acme/a/t-partition-0", "a/b"),
            ("acme/a/t?subscription=a b", "persistent://acme/a/t", "a b"),
            ("acme?subscription=fn*", "persistent://acme/a/t", "fn/one"),
            ("jetstream://$G/S?consumer=old", "jetstream://$G/S", "old"),
            ("$G/S/old", "jetstream://$G/S", "old"),
        ] {
            assert!(covers(text, subject, Some(name)), "{text}");
            assert!(!covers(text, subject, Some("other")) && !covers(text, subject, None), "{text}");
        }
    }

    #[test]
    fn malformed_names_are_refused() {
        let schemes = ["persistant://a/b", "persistent:/a/b", "nats://$G/S", "jetstream:///S", "persistent://"];
        let paths = [
            "",
            "A,B",
            "a/b,c/d",
            "no name",
            "/S",
            "a//t",
            "a/[",
            "a/b/c?sub=x",
            "a/b/c?subscription=",
            "ledger/abc",
            "$G/a/b/c",
            "kafka://cluster/orders",
            "kafka://host:9092",
            "kafka://orders?consumer=app",
        ];
        for text in schemes.into_iter().chain(paths) {
            assert!(Pattern::parse_strict(text).is_err(), "{text}");
        }
    }
}
