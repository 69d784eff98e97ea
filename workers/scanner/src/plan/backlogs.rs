//! The largest backlogs of a scan, whether or not a rule applies to them.

use std::cmp::Reverse;

use trimtab_events::{Decision, SubscriberCandidate};
use trimtab_policy::internal::{Backlog, list_backlogs};
use trimtab_policy::{Context, Policy};

/// The length of each list.
const MAX_LISTED: usize = 10;

/// The largest backlogs of one kind.
#[derive(Debug, Default)]
pub struct Largest {
    /// Up to 10 backlogs, largest first.
    pub listed: Vec<Backlog>,
    /// The number of backlogs, including those that are not listed.
    pub count: u64,
}

impl Largest {
    fn add(&mut self, backlog: Backlog) {
        self.merge(Largest { listed: vec![backlog], count: 1 });
    }

    fn merge(&mut self, other: Largest) {
        fn rank(one: &Backlog) -> impl Ord {
            (Reverse((one.bytes, one.messages)), &one.log, &one.holder)
        }
        self.count += other.count;
        for backlog in other.listed {
            let at = self.listed.partition_point(|listed| rank(listed) <= rank(&backlog));
            self.listed.insert(at, backlog);
            self.listed.truncate(MAX_LISTED);
        }
    }
}

/// Collects backlogs in constant memory.
#[derive(Debug, Default)]
pub struct Backlogs {
    /// The backlogs of consumers and subscribers.
    pub subscribers: Largest,
    /// Streams whose messages no listed consumer accounts for.
    pub streams: Largest,
}

impl Backlogs {
    pub(super) fn merge(&mut self, other: Backlogs) {
        self.subscribers.merge(other.subscribers);
        self.streams.merge(other.streams);
    }

    pub(super) fn add(
        &mut self,
        log: &SubscriberCandidate,
        decisions: &[Decision],
        policy: &Policy,
        context: &Context<'_>,
    ) {
        let (of_subscribers, of_log) = list_backlogs(log, decisions, policy, context);
        of_subscribers.into_iter().for_each(|backlog| self.subscribers.add(backlog));
        of_log.into_iter().for_each(|backlog| self.streams.add(backlog));
    }
}
