//! Random combinations of policies, cursors, features, holds and replication.

use super::Replication::{Lagging, MovedAway, OneWay, Removed, TwoWay};
use super::{Case, Cursor, Feature, Hold, Policy, TopicCase, Twin};
use crate::random::SeededRng;

/// Generates namespaces with a control twin and one that gets a plan applied. Every tenth also has a dry-run twin.
pub fn random_cases(count: usize) -> Vec<Case> {
    let mut generator = Generator(SeededRng::new());
    (0..count).map(|index| generator.case(index)).collect()
}

struct Generator(SeededRng);

impl Generator {
    fn chance(&mut self, percent: u64) -> bool {
        self.0.below(100) < percent
    }

    fn maybe<T: Copy>(&mut self, percent: u64, choices: &[T]) -> Option<T> {
        self.chance(percent).then(|| choices[self.0.below(choices.len() as u64) as usize])
    }

    fn case(&mut self, index: usize) -> Case {
        let source = Twin::APPLIED[index % 3];
        let replication = self.maybe(18, &[TwoWay, TwoWay, Lagging, Lagging, OneWay, Removed, Removed, MovedAway]);
        let mut case = Case {
            name: format!("n{index:04}"),
            twins: if index.is_multiple_of(10) {
                vec![Twin::Control, Twin::DryRun, source]
            } else {
                vec![Twin::Control, source]
            },
            bundles: 1 + self.0.below(4),
            policies: self.policies(70, 85),
            replication,
            consent: replication.is_some() && self.chance(50),
            topics: Vec::new(),
        };
        let rare = [Policy::Compaction, Policy::Deduplication, Policy::FormerDeduplication, Policy::OffloadLagDays(1)];
        case.policies.extend(self.maybe(20, &rare));
        case.policies.extend(self.maybe(3, &[Policy::UnknownField, Policy::Migrated]));
        // One topic policy hides the whole namespace from a scan that asks no broker.
        let has_own_policies = self.chance(if source == Twin::Metadata { 10 } else { 60 });
        case.topics = (0..2).map(|_| self.topic(&case, has_own_policies)).collect();
        case
    }

    fn policies(&mut self, retention_percent: u64, deleting_percent: u64) -> Vec<Policy> {
        let mut policies = Vec::from_iter(self.chance(retention_percent).then(|| Policy::Retention(self.chance(85))));
        for kind in [Policy::Ttl, Policy::Expiration, Policy::SizeQuota, Policy::AgeQuota, Policy::Inactivity] {
            policies.extend(self.chance(17).then(|| kind(self.chance(deleting_percent))));
        }
        policies.extend(self.maybe(20, &[Policy::MaxProducers]));
        policies
    }

    fn topic(&mut self, case: &Case, has_own_policies: bool) -> TopicCase {
        let mut topic = TopicCase::default();
        let cursors = [(50, Cursor::Consumed), (55, Cursor::Behind), (12, Cursor::Unread)];
        topic.cursors.extend(cursors.into_iter().filter_map(|(percent, cursor)| self.maybe(percent, &[cursor])));
        let mut features = vec![Feature::Partitioned, Feature::Compacted];
        if case.replication.is_none() {
            features.push(Feature::Terminated);
            features.extend(has_own_policies.then_some([Feature::Shadowed, Feature::Replicated]).into_iter().flatten());
        }
        let offloads = case.policies.contains(&Policy::OffloadLagDays(1));
        topic.feature = if offloads { Some(Feature::Offloaded) } else { self.maybe(30, &features) };
        // With a remote cluster, brokers write markers for such a subscription on a timer, so twins would differ.
        if case.replication.is_none() && topic.feature != Some(Feature::Replicated) {
            topic.cursors.extend(self.maybe(12, &[Cursor::Replicated]));
        }
        for level in [&mut topic.local, &mut topic.global] {
            if has_own_policies && self.chance(55) {
                *level = self.policies(25, 45);
                level.extend(self.maybe(6, &[Policy::Compaction, Policy::Deduplication]));
            }
        }
        // An expiry reads messages, which the rig's offloader cannot do.
        if offloads && [&case.policies, &topic.local, &topic.global].iter().any(|it| it.contains(&Policy::Ttl(true))) {
            topic.feature = None;
        }
        topic.hold = if matches!(case.replication, Some(Lagging | Removed)) && self.chance(25) {
            Some(Hold::Backlog("pulsar.repl.west"))
        } else if topic.cursors.contains(&Cursor::Behind) && self.chance(35) {
            Some(Hold::Backlog("behind"))
        } else {
            self.maybe(15, &[Hold::Protection, Hold::Exclusion, Hold::KeepRule, Hold::RetentionRule])
        };
        topic
    }
}
