//! Runs trimtab on some twins of generated namespaces, and compares them with an untouched twin in both clusters.

mod difference;
mod expectation;
mod interrupted;
mod operator;
mod recall;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use serde_json::Value::Null;
use trimtab_events::internal::load::LoadEffects;
use trimtab_events::{Decision, Status};
use trimtab_tests::pulsar::{Part, Version};
use trimtab_tests::stock::twins::{Case, Clusters, Policy, Twin, table};

use self::difference::Stored;
use self::operator::Operator;
use super::fixture::{Failures, Plan, check};

#[test]
#[ignore = "needs Pulsar and, for 5.0, a JDK 21"]
fn twins_differ_only_as_planned() {
    let mut trial = Trial::run(Version::selected_or(Version::V4_2).unwrap(), table());
    trial.stop_brokers();
    trial.compare("the shutdown");
    trial.failures.assert_none();
}

mod soak {
    use trimtab_tests::stock::twins::random_cases;

    use super::{Trial, Twin, Version, table};

    #[test]
    #[ignore = "needs Pulsar"]
    fn twins_differ_only_as_planned_on_4_2() {
        compare_random_twins(Version::V4_2);
    }

    #[test]
    #[ignore = "needs Pulsar and a JDK 21"]
    fn twins_differ_only_as_planned_on_5_0() {
        compare_random_twins(Version::V5_0);
    }

    fn compare_random_twins(version: Version) {
        let count = std::env::var("TRIMTAB_TWIN_NAMESPACES").map_or(300, |count| count.parse().unwrap());
        let mut fixed = table();
        fixed.iter_mut().for_each(|case| {
            case.twins.retain(|twin| matches!(twin, Twin::Control | Twin::Asking | Twin::Interrupted))
        });
        let mut trial = Trial::run(version, [fixed, random_cases(count)].concat());
        trial.long_loads_move_only_listed_cursors();
        trial.failures.assert_none();
    }
}

struct Trial {
    clusters: Clusters,
    cases: Vec<Case>,
    before: Stored,
    /// The actions of the applied plans, by `tenant/namespace/topic`.
    actions: BTreeMap<String, Decision>,
    /// The replicated namespaces for which a plan has announced that brokers may apply their own policies.
    consented: BTreeSet<String>,
    /// The namespaces in which a broker has deleted the topic of an action. Its writer then prevents a release.
    unreleasable: BTreeSet<String>,
    /// The differences that an earlier step has reported.
    reported: BTreeSet<String>,
    failures: Failures,
    started: Instant,
}

impl Trial {
    fn run(version: Version, mut cases: Vec<Case>) -> Self {
        // Earlier releases have no subscription expiration for a single topic.
        for topic in cases.iter_mut().flat_map(|case| &mut case.topics).filter(|_| version < Version::V4_2) {
            topic.local.retain(|policy| !matches!(policy, Policy::Expiration(_)));
        }
        let started = Instant::now();
        let mut clusters = Clusters::start(version, &cases).unwrap();
        let before = Stored::read(&mut clusters);
        let (actions, consented, unreleasable, reported, failures) = Default::default();
        let mut trial = Self { clusters, cases, before, actions, consented, unreleasable, reported, failures, started };
        trial.report("seeding", trial.before.unequal_twins(&trial.cases));

        for source in Twin::APPLIED {
            trial.plan(Twin::DryRun, source);
        }
        let plans = Twin::APPLIED.map(|twin| (twin, trial.plan(twin, twin)));
        trial.compare("the dry runs");

        plans.iter().for_each(|(twin, (operator, plan))| trial.apply(*twin, operator, plan));
        let after = trial.compare("apply");
        plans.iter().for_each(|(twin, (_, plan))| trial.check_expectations(*twin, plan, &after));

        trial.move_bundles();
        let loaded = trial.clusters.fail_over().unwrap();
        trial.clusters.east.client.run(&format!("produce {loaded} 5")).unwrap();
        trial
            .clusters
            .pass_periodic_checks(|it| interrupted::check_commands(&mut it.east, &mut trial.failures))
            .unwrap();
        trial.compare("a bundle move, a failover and the periodic checks");
        trial.check_accounting(&loaded);
        trial.check_recall(&after);
        trial.check_left_over_topic();
        trial
    }

    fn plan(&mut self, twin: Twin, source: Twin) -> (Operator, Plan) {
        let operator = Operator::new(&self.clusters.east.rig, &self.cases, twin, source);
        let plan = operator.plan();
        if source == Twin::Metadata {
            // Such a plan sends no request, even with consent.
            self.check_owners("a plan from the metadata", twin);
        }
        let warnings = plan.document["warnings"].to_string();
        let words: BTreeSet<_> = warnings.split(|c: char| !c.is_alphanumeric() && !"/-".contains(c)).collect();
        let consenting = self.cases.iter().filter(|case| expectation::consent_may_apply(case));
        self.consented.extend(consenting.map(|case| case.namespace(twin)).filter(|name| words.contains(&**name)));
        check!(self.failures, plan.document["complete"] == true, "{twin:?}: {}", plan.document["problems"]);
        self.check_owners(&format!("a plan from {source:?}"), twin);
        println!("planned {twin:?} from {source:?}, at {} s", self.started.elapsed().as_secs());
        (operator, plan)
    }

    fn apply(&mut self, twin: Twin, operator: &Operator, plan: &Plan) {
        let (outcomes, ended) = operator.cli.try_apply(plan);
        check!(self.failures, outcomes.keys().eq(plan.actions.keys()), "{twin:?} lacks outcomes: exit {}", ended.code);
        for (subject, outcome) in outcomes {
            let name = subject.trim_start_matches("persistent://");
            let case = self.cases.iter().find(|case| name.split('/').nth(1) == Some(&case.name)).unwrap();
            if outcome.status == Status::Skipped && expectation::may_be_skipped(case, twin) {
                continue;
            }
            // With consent, the brokers can load and trim a topic before its action starts.
            let overtaken = outcome.status == Status::Skipped && self.is_consented(name);
            // A listed deletion of the topic fails the trim. The comparison still requires that the ledgers are gone.
            let deleted =
                outcome.status == Status::Failed && LoadEffects::of(&plan.actions[&subject].reasons).deletes_topic;
            let (status, reasons) = (outcome.status, outcome.reasons);
            check!(self.failures, status == Status::Done || overtaken || deleted, "{name} is {status:?}: {reasons:?}");
            self.actions.insert(name.into(), plan.actions[&subject].clone());
        }
    }

    fn is_consented(&self, name: &str) -> bool {
        self.consented.contains(namespace_of(name))
    }

    fn check_expectations(&mut self, twin: Twin, plan: &Plan, after: &Stored) {
        let (version, mut harmless, mut unsafe_to_load) = (self.clusters.east.version, 0, 0);
        for case in self.cases.iter().filter(|case| case.twins.contains(&twin)) {
            for (name, topic) in case.named_topics() {
                let name = format!("{}/{}", twin.tenant(), topic.stored_name(&name));
                let context = || format!("{:?} {topic:?} {}", case.policies, operator::explain(plan, &name));
                if expectation::is_unsafe_to_load(case, topic, twin, version) {
                    unsafe_to_load += 1;
                    check!(self.failures, !self.actions.contains_key(&name), "{name} has an action: {}", context());
                } else if expectation::must_be_trimmed(case, topic, twin) {
                    harmless += 1;
                    let trimmed = difference::is_trimmed(&self.before, after, &name);
                    check!(self.failures, trimmed, "{name} is harmless and was not trimmed: {}", context());
                }
            }
        }
        println!("{twin:?}: {} actions; {harmless} harmless and {unsafe_to_load} unsafe topics", plan.actions.len());
    }

    /// Unloads the bundles of each cluster's first broker, as load shedding does. The failover moves the others.
    fn move_bundles(&mut self) {
        for cluster in self.clusters.both() {
            for twin in Twin::COMPARED {
                let owners = cluster.owners(&twin.tenant()).unwrap();
                for (bundle, _) in owners.iter().filter(|(_, owner)| **owner == cluster.rig.web()) {
                    cluster.admin("PUT", &format!("namespaces/{bundle}/unload"), Null).unwrap();
                }
            }
        }
    }

    /// An action rarely meets a check that runs once a minute. This keeps its topic loaded through all checks.
    fn long_loads_move_only_listed_cursors(&mut self) {
        let (east, stored) = (self.clusters.east.rig.web(), Stored::read(&mut self.clusters));
        for name in self.actions.keys().filter(|name| !self.is_consented(name) && stored.in_east(name).is_some()) {
            // Assigns the bundle without preloading it.
            let events = format!("{east}/lookup/v2/topic/persistent/{}/__change_events", namespace_of(name));
            trimtab_tests::http::request("GET", &events, None, None).unwrap().ok().unwrap();
            self.clusters.east.admin("GET", &format!("persistent/{name}/stats"), Null).unwrap();
        }
        self.clusters.pass_periodic_checks(|_| ()).unwrap();
        self.stop_brokers();
        let after = Stored::read(&mut self.clusters);
        let mut found = difference::lost_holds(&self.before, &after, &self.cases);
        for (name, action) in self.actions.iter().filter(|(name, _)| !self.is_consented(name)) {
            found.extend(difference::unlisted_cursor_changes(&self.before, &after, name, action));
        }
        self.report("long loads", found);
    }

    /// Makes the brokers store the cursors of the topics that are still loaded.
    fn stop_brokers(&mut self) {
        self.clusters.both().into_iter().for_each(|cluster| cluster.rig.stop(Part::Broker).unwrap());
    }

    fn compare(&mut self, step: &str) -> Stored {
        let after = Stored::read(&mut self.clusters);
        let deleted = self.actions.keys().filter(|name| after.in_east(name).is_none());
        self.unreleasable.extend(deleted.map(|name| namespace_of(name).to_owned()));
        let mut found = difference::unlisted(&self.before, &after, &self.actions, &self.consented);
        found.extend(difference::lost_holds(&self.before, &after, &self.cases));
        found.extend(difference::opened_replicated(&self.before, &after, &self.cases, &self.consented));
        self.report(step, found);
        Twin::COMPARED.into_iter().for_each(|twin| self.check_owners(step, twin));
        println!("compared after {step}, at {} s", self.started.elapsed().as_secs());
        after
    }

    fn check_owners(&mut self, step: &str, twin: Twin) {
        let owners = self.clusters.both().map(|cluster| cluster.owners(&twin.tenant()).unwrap());
        for (cluster, owners) in difference::CLUSTERS.into_iter().zip(owners) {
            let bundles = owners
                .keys()
                .filter(|bundle| !self.is_consented(bundle) && !self.unreleasable.contains(namespace_of(bundle)));
            let found = bundles.map(|bundle| format!("{cluster}: {} has an owner", namespace_of(bundle)));
            self.report(step, found.collect());
        }
    }

    fn report(&mut self, step: &str, differences: Vec<String>) {
        for difference in differences {
            check!(self.failures, self.reported.contains(&difference), "after {step}: {difference}");
            self.reported.insert(difference);
        }
    }
}

fn namespace_of(topic_or_bundle: &str) -> &str {
    topic_or_bundle.rsplit_once('/').unwrap().0
}
