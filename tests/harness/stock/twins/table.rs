//! One namespace for each known effect of loading a topic.

use super::Cursor::{self, Behind, Consumed, Unread};
use super::Policy::{
    self, AgeQuota, Compaction, Deduplication, Expiration, FormerDeduplication, Inactivity, MaxProducers, Migrated,
    OffloadLagDays, Retention, SizeQuota, Ttl, UnknownField,
};
use super::Replication::{self, Lagging, MovedAway, OneWay, Removed, TwoWay};
use super::{Case, Feature, Hold, TopicCase, Twin};

const WEEK: Policy = Retention(true);
const FOREVER: Policy = Retention(false);

/// Every twin is compared after its dry run. These namespaces also have one that meets the failover without an apply.
const DRY_RUNS: [&str; 5] = ["neighbours", "retention", "two-way", "one-way", "consent-held"];

/// The fixed namespaces.
pub fn table() -> Vec<Case> {
    let interrupted = ["killed-asking", "killed-url", "client-asking", "client-url"].map(|name| Case {
        twins: vec![Twin::Interrupted],
        bundles: 1,
        ..case(name, &[WEEK], [due().local(&[MaxProducers]), due()])
    });
    let surprise = Case { twins: vec![Twin::Interrupted], ..case("surprise", &[WEEK], [topic(&[Behind]), due()]) };
    [stored_data(), backlogs(), replication(), interrupted.into(), vec![surprise]].concat()
}

fn stored_data() -> Vec<Case> {
    let holds = [Hold::Protection, Hold::Exclusion, Hold::KeepRule, Hold::RetentionRule];
    let neighbours = holds.map(|hold| topic(&[]).hold(hold)).into_iter().chain([topic(&[])]);
    let offloaded = || due().with(Feature::Offloaded);
    let compacted = || due().with(Feature::Compacted);
    vec![
        case("plain", &[WEEK], [due().with(Feature::Partitioned), topic(&[Unread]), held_backlog()]),
        Case { bundles: 1, ..case("neighbours", &[], neighbours) },
        case("retention", &[WEEK], [due().local(&[FOREVER]), due().global(&[FOREVER]), secured(), due()]),
        case("terminated", &[WEEK], [due().with(Feature::Terminated), held_backlog().with(Feature::Terminated)]),
        case("offload", &[FOREVER, OffloadLagDays(1)], [offloaded(), offloaded().hold(Hold::Protection)]),
        case(
            "own-offload",
            &[WEEK, OffloadLagDays(9000)],
            [topic(&[Behind]).with(Feature::Offloaded).local(&[OffloadLagDays(1)])],
        ),
        case("shadow", &[], [held_backlog().with(Feature::Shadowed), due()]),
        case("dedup", &[WEEK, Deduplication], [due()]),
        case("former-dedup", &[WEEK, FormerDeduplication], [due()]),
        case("compaction", &[WEEK, Compaction], [due(), compacted()]),
        case("inactivity", &[Inactivity(true)], [due(), due().hold(Hold::Backlog("consumed"))]),
        case("unknown-field", &[WEEK, UnknownField], [due()]),
        case("migrated", &[WEEK, Migrated], [due()]),
    ]
}

fn backlogs() -> Vec<Case> {
    let topics = || [held_backlog(), topic(&[Behind, Cursor::Replicated])];
    let overridden = || held_backlog().global(&[Ttl(false)]);
    vec![
        case("ttl", &[WEEK, Ttl(true)], topics()),
        case("default-retention", &[Ttl(true)], [topic(&[Unread]), due()]),
        case("size-quota", &[WEEK, SizeQuota(true)], topics()),
        case("age-quota", &[WEEK, AgeQuota(true)], topics()),
        case("expiration", &[WEEK, Expiration(true)], topics()),
        case(
            "overridden-ttl",
            &[WEEK, Ttl(true)],
            [
                overridden().local(&[MaxProducers]),
                overridden().local(&[Ttl(false)]),
                topic(&[Behind]).global(&[Ttl(false)]).local(&[MaxProducers]),
            ],
        ),
        case(
            "own-policies",
            &[WEEK],
            [
                held_backlog().local(&[AgeQuota(true)]),
                held_backlog().global(&[Ttl(true)]),
                held_backlog().local(&[Expiration(true)]),
                topic(&[Behind]).global(&[SizeQuota(true)]),
            ],
        ),
    ]
}

fn replication() -> Vec<Case> {
    let held = || topic(&[]).hold(Hold::Protection);
    let unsent = || due().hold(Hold::Backlog("pulsar.repl.west"));
    vec![
        case("two-way", &[WEEK], [due().local(&[MaxProducers]), held()]).geo(TwoWay),
        case("one-way", &[WEEK], [due(), topic(&[Unread])]).geo(OneWay),
        case("consent", &[WEEK], [due(), topic(&[Unread])]).geo(TwoWay).consenting(),
        case("consent-held", &[WEEK], [due(), held()]).geo(TwoWay).consenting(),
        case("consent-secured", &[WEEK], [due(), held_backlog()]).geo(TwoWay).consenting(),
        case("consent-unsent", &[WEEK, Ttl(true)], [due(), unsent()]).geo(Lagging).consenting(),
        case("removed", &[WEEK], [due(), unsent()]).geo(Removed),
        case("removed-consent", &[WEEK], [due()]).geo(Removed).consenting(),
        case("moved-away", &[WEEK], [due()]).geo(MovedAway),
        case("own-clusters", &[WEEK], [due().with(Feature::Replicated), due()]),
    ]
}

fn case(name: &str, policies: &[Policy], topics: impl IntoIterator<Item = TopicCase>) -> Case {
    Case {
        name: name.into(),
        twins: Twin::COMPARED.into_iter().filter(|twin| *twin != Twin::DryRun || DRY_RUNS.contains(&name)).collect(),
        bundles: 4,
        policies: policies.into(),
        replication: None,
        consent: false,
        topics: topics.into_iter().collect(),
    }
}

fn topic(cursors: &[Cursor]) -> TopicCase {
    TopicCase { cursors: cursors.into(), ..TopicCase::default() }
}

fn due() -> TopicCase {
    topic(&[Consumed])
}

fn held_backlog() -> TopicCase {
    topic(&[Behind]).hold(Hold::Backlog("behind"))
}

fn secured() -> TopicCase {
    let policies = [FOREVER, Inactivity(false)];
    due().hold(Hold::Protection).local(&policies).global(&policies)
}

impl Case {
    fn geo(self, replication: Replication) -> Self {
        Self { replication: Some(replication), bundles: 1, ..self }
    }

    fn consenting(self) -> Self {
        Self { consent: true, ..self }
    }
}

impl TopicCase {
    fn local(self, policies: &[Policy]) -> Self {
        Self { local: policies.into(), ..self }
    }

    fn global(self, policies: &[Policy]) -> Self {
        Self { global: policies.into(), ..self }
    }

    fn with(self, feature: Feature) -> Self {
        Self { feature: Some(feature), ..self }
    }

    fn hold(self, hold: Hold) -> Self {
        Self { hold: Some(hold), ..self }
    }
}
