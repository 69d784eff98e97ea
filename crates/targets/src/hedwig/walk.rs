//! Orders the concurrent reads of a region's topic tree.

use std::collections::BTreeMap;

use trimtab_target_api::Result;

use super::topic::Topic;

/// The result of reading one name.
pub(super) struct Visited {
    pub(super) name: String,
    pub(super) found: Option<Result<Topic>>,
    pub(super) below: Vec<String>,
}

enum Step {
    /// Read a name.
    Visit,
    /// Expand the names below a prefix.
    Below(Vec<String>),
}

/// A concurrent tree walk that yields topics sorted by full name.
///
/// That differs from tree order: `a b` sorts before `a/b`. Children are therefore queued under their parent's name plus
/// a slash, and a topic is yielded only when no unread name can sort before it.
pub(super) struct Walk {
    pending: BTreeMap<String, Step>,
    running: BTreeMap<String, ()>,
    done: BTreeMap<String, Result<Topic>>,
}

impl Walk {
    /// Starts a walk at these top-level names.
    pub(super) fn new(names: impl IntoIterator<Item = String>) -> Walk {
        let pending = names.into_iter().map(|name| (name, Step::Visit)).collect();
        Walk { pending, running: BTreeMap::new(), done: BTreeMap::new() }
    }

    /// The next name to read, if the window has capacity.
    pub(super) fn next(&mut self, window: usize) -> Option<String> {
        loop {
            let first = self.pending.first_key_value().map(|(name, _)| name)?;
            // A name that sorts before all results is read even if they fill the window, because they wait for it.
            let early = self.done.first_key_value().is_some_and(|(name, _)| first < name);
            if self.running.len() >= window.max(1) || (self.done.len() >= window && !early) {
                return None;
            }
            match self.pending.pop_first()? {
                (name, Step::Visit) => {
                    self.running.insert(name.clone(), ());
                    return Some(name);
                }
                (prefix, Step::Below(names)) => {
                    self.pending.extend(names.into_iter().map(|name| (format!("{prefix}{name}"), Step::Visit)));
                }
            }
        }
    }

    pub(super) fn complete(&mut self, visited: Visited) {
        self.running.remove(&visited.name);
        if !visited.below.is_empty() {
            self.pending.insert(format!("{}/", visited.name), Step::Below(visited.below));
        }
        if let Some(found) = visited.found {
            self.done.insert(visited.name, found);
        }
    }

    /// Removes the first result, once no unread name can sort before it.
    pub(super) fn take(&mut self) -> Option<Result<Topic>> {
        let (name, _) = self.done.first_key_value()?;
        let before = |other: Option<&String>| other.is_some_and(|other| other < name);
        let waits = before(self.running.first_key_value().map(|(name, ())| name))
            || before(self.pending.first_key_value().map(|(name, _)| name));
        if waits { None } else { self.done.pop_first().map(|(_, found)| found) }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use trimtab_events::Evidence;

    use super::*;

    fn topic(name: &str) -> Topic {
        let name = name.to_owned();
        Topic { name, owner: Evidence::Absent, ledgers: Evidence::Absent, subscribers: Vec::new() }
    }

    /// Walks a tree of topics, completing reads in the order that `order` picks. Returns the yielded names and the peak
    /// number of reads and results held.
    fn run_walk(topics: &[String], window: usize, mut order: impl FnMut(usize) -> usize) -> (Vec<String>, usize) {
        let first = |name: &String| name.split('/').next().unwrap().to_owned();
        let names: std::collections::BTreeSet<String> = topics.iter().map(first).collect();
        let mut walk = Walk::new(names);
        let (mut in_flight, mut yielded, mut most) = (Vec::new(), Vec::new(), 0);
        loop {
            while let Some(name) = walk.next(window) {
                in_flight.push(name);
            }
            most = most.max(walk.running.len() + walk.done.len());
            if let Some(found) = walk.take() {
                yielded.push(found.unwrap().name);
                continue;
            }
            if in_flight.is_empty() {
                assert!(walk.pending.is_empty() && walk.done.is_empty());
                return (yielded, most);
            }
            let name = in_flight.swap_remove(order(in_flight.len()));
            let prefix = format!("{name}/");
            let below: std::collections::BTreeSet<String> =
                topics.iter().filter_map(|topic| Some(first(&topic.strip_prefix(&prefix)?.to_owned()))).collect();
            let found = topics.contains(&name).then(|| Ok(topic(&name)));
            walk.complete(Visited { name, found, below: below.into_iter().collect() });
        }
    }

    #[test]
    fn nested_topics_are_sorted_by_full_name() {
        let topics = ["a b", "a", "a/b", "a/b/c", "a/b!", "b/x/y", "c"].map(str::to_owned);
        let (yielded, _) = run_walk(&topics, 3, |_| 0);
        assert_eq!(yielded, ["a", "a b", "a/b", "a/b!", "a/b/c", "b/x/y", "c"]);
    }

    proptest! {
        #[test]
        fn walk_yields_each_topic_once_in_order_with_bounded_memory(
            topics in proptest::collection::btree_set("[ab!-]{1,2}(/[ab!-]{1,2}){0,3}", 0..40),
            window in 1_usize..6,
            picks in proptest::collection::vec(any::<prop::sample::Index>(), 200),
        ) {
            let topics: Vec<String> = topics.into_iter().collect();
            let mut at = 0;
            let (yielded, most) = run_walk(&topics, window, |count| {
                at += 1;
                picks[at % picks.len()].index(count)
            });
            prop_assert_eq!(yielded, topics.clone());
            prop_assert!(most <= 5 * window, "{} at once", most);
        }
    }
}
