//! Plans and applies on two brokers, then compares everything that the cluster stores with the plan.

use std::collections::BTreeMap;

use serde_json::Value;
use trimtab_events::{Decision, Status, Verdict};
use trimtab_tests::eventually;
use trimtab_tests::pulsar::{CLUSTER, PulsarRig, Version};
use trimtab_tests::stock::{Listing, StockCluster};

use super::comparison::{check_difference, freed_bytes};
use super::fixture::{Cli, Failures, Plan, check, is_skipped, topic_of};

/// Applies the namespace's subscription expiration without a week of scans, and accepts preloading.
const RULES: &str = r#"
[[rules]]
match = ["shop/expiration/**"]
subscription = ["*"]
trust = "field"
grace = "0s"

[[rules]]
match = ["shop/shielded/*", "shop/refused/*"]
allow_namespace_load = true
"#;

#[test]
#[ignore = "needs Pulsar and, for 5.0, a JDK 21"]
fn the_cluster_changes_exactly_as_planned() {
    // The inactivity check deletes only loaded topics, and the comparison already rejects a loaded topic.
    check_plans(|_| ());
}

mod soak {
    /// Also waits up to 2 minutes for the brokers' inactivity check, which must delete nothing.
    #[test]
    #[ignore = "needs Pulsar and, for 5.0, a JDK 21"]
    fn the_cluster_changes_exactly_as_planned() {
        super::check_plans(|cluster| cluster.wait_for_inactivity_check().unwrap());
    }
}

fn check_plans(after_apply: fn(&mut StockCluster)) {
    let mut cluster = StockCluster::start(PulsarRig::builder().two_brokers()).unwrap();
    let (before, from) = (cluster.list().unwrap(), format!("zk://{}", cluster.rig.zk()));
    let mut scenario = Scenario { cluster, before, from, executed: BTreeMap::new(), failures: Failures::default() };

    if scenario.cluster.version >= Version::V4_0 {
        scenario.brokers_share_a_fingerprint_that_wakes_nothing();
    }
    scenario.unknown_topic_policies_are_reported();
    scenario.expiry_needs_no_ask_brokers();
    let unrestricted = scenario.ask_brokers_finds_every_due_topic();
    if scenario.cluster.version >= Version::V5_0 {
        scenario.segments_are_reported_and_referenced(&unrestricted);
    }
    scenario.compare_with_executed_actions(&[]);

    scenario.apply_with_protections();
    scenario.compare_with_executed_actions(&[]);
    let preloaded = scenario.apply_with_preloading();
    after_apply(&mut scenario.cluster);
    scenario.compare_with_executed_actions(&preloaded);

    scenario.direct_trims_free_the_planned_bytes(&unrestricted);
    let source = ["--from", &scenario.from, "--ask-brokers"];
    let web = scenario.cluster.rig.web();
    super::stale::trims_and_moves_keep_each_other_and_the_idle_time(&web, &source);
    // The standalone scenario covers a URL on 5.0.
    if (Version::V4_0..Version::V5_0).contains(&scenario.cluster.version) {
        super::stale::trims_and_moves_keep_each_other_and_the_idle_time(&web, &["--from", &web]);
    }
    scenario.failures.assert_none();
}

struct Scenario {
    cluster: StockCluster,
    before: Listing,
    from: String,
    /// The planned actions that must have taken effect.
    executed: BTreeMap<String, Decision>,
    failures: Failures,
}

/// The prefix of a topic's local name.
fn role(topic: &str) -> &str {
    topic.split_once('/').unwrap().1.split(['-', '/']).next().unwrap()
}

/// Whether the topic belongs to another cluster, so that loading it would delete it.
fn is_moved(topic: &str) -> bool {
    topic.starts_with("moved")
}

impl Scenario {
    /// Without `--admin`, so the brokers must be found in the metadata.
    fn asking_cli(&self) -> Cli {
        Cli::new(&["--from", &self.from, "--ask-brokers"]).with_file("--config", RULES)
    }

    fn compare_with_executed_actions(&mut self, preloaded: &[String]) {
        let after = self.cluster.list().unwrap();
        check_difference(&mut self.failures, (&self.before, &after), &self.executed, preloaded);
    }

    fn brokers_share_a_fingerprint_that_wakes_nothing(&mut self) {
        let rig = &self.cluster.rig;
        let [first, second] = [rig.web(), rig.web2()].map(|url| {
            let cli = Cli::new(&["--from", &url]).with_file("--config", "[limits]\nbroker_rate = 1000.0\n");
            cli.plan(&["--tenant", "absent"]).document["fingerprint"][1].to_string()
        });
        check!(self.failures, first == second && first.contains("shop/"), "fingerprints {first} and {second}");
        for url in [rig.web(), rig.web2()] {
            let path = format!("brokers/{CLUSTER}/{}/ownedNamespaces", url.trim_start_matches("http://"));
            let owned = rig.admin("GET", &path, Value::Null).unwrap().body;
            check!(self.failures, !owned.contains("shop/"), "the fingerprint woke a namespace: {owned}");
        }
    }

    fn unknown_topic_policies_are_reported(&mut self) {
        let cli = Cli::new(&["--from", &self.from]).with_file("--config", RULES);
        let with_policies = ["policies/kept-local", "global-ttl/kept", "compacted/kept", "expiration/kept"];
        for topic in with_policies.into_iter().filter(|topic| self.before.topics.contains_key(*topic)) {
            let plan = cli.plan(&["--namespace", &format!("shop/{}", topic.split_once('/').unwrap().0)]);
            check!(self.failures, plan.code == 4, "{topic} has unknown policies, but plan exits {}", plan.code);
            check!(self.failures, !plan.actions.contains_key(topic), "{topic} is planned without its policies");
        }
        let plan = self.asking_cli().plan(&["--namespace", "shop/unasked"]);
        let refused = plan.code == 4 && plan.actions.is_empty() && plan.document.to_string().contains("preload");
        check!(self.failures, refused, "a scan must not ask where that preloads a topic: {}", plan.document);
    }

    /// The first action opens `__change_events`, which must not block the others.
    fn expiry_needs_no_ask_brokers(&mut self) {
        let cli = Cli::new(&["--from", &self.from]);
        let plan = cli.plan(&["--namespace", "shop/ttl"]);
        assert_eq!((plan.code, plan.actions.len()), (5, 24), "{}", plan.document);
        for (topic, outcome) in cli.apply(&plan) {
            let expired = (outcome.verdict, outcome.status) == (Verdict::ExpireThenTrim, Status::Done);
            check!(self.failures, expired, "{topic} is {:?}: {:?}", outcome.status, outcome.reasons);
        }
        self.executed.extend(plan.actions);
    }

    fn ask_brokers_finds_every_due_topic(&mut self) -> Plan {
        let plan = self.asking_cli().plan(&["--tenant", "shop"]);
        for topic in self.before.topics.keys().filter(|topic| !is_moved(topic)) {
            let expected = match role(topic) {
                _ if self.executed.contains_key(topic) => None,
                "due" | "held" | "excluded" => Some(Verdict::Trim),
                "expired" => Some(Verdict::ExpireThenTrim),
                "stale" => Some(Verdict::Consume),
                _ => None,
            };
            let planned = plan.actions.get(topic).map(|action| action.verdict);
            let reasons: Value = plan.items(topic).first().map(|item| item["reasons"].clone()).unwrap_or_default();
            check!(
                self.failures,
                planned == expected,
                "{topic}: expected {expected:?}, planned {planned:?}: {reasons}"
            );
        }
        plan
    }

    fn segments_are_reported_and_referenced(&mut self, plan: &Plan) {
        let segments = plan.items("shop/scalable/kept");
        let reported = matches!(segments[..], [segment] if segment["verdict"] == "report");
        check!(self.failures, reported, "the due segment is not reported: {segments:?}");

        let orphans = Cli::new(&["--from", &self.from]).plan(&["--kind", "orphan"]);
        let items = orphans.items("ledger/");
        for (name, topic) in &self.before.topics {
            for subject in topic.ledgers.keys().map(|id| format!("ledger/{id}")) {
                let item = items.iter().find(|item| item["subject"].as_str().unwrap().ends_with(&subject));
                check!(self.failures, item.is_none(), "a ledger of {name} is taken for an orphan: {item:?}");
            }
        }
        let document = orphans.document;
        check!(self.failures, document["complete"] == true, "the orphan scan is incomplete: {}", document["problems"]);
    }

    fn apply_with_protections(&mut self) {
        let cli = self.asking_cli();
        self.before.topics.keys().filter(|topic| role(topic) == "held").for_each(|topic| cli.protect(topic));
        let plan = cli.plan(&["--tenant", "shop", "--exclude", "shop/*/excluded-*"]);
        for topic in self.before.topics.keys() {
            // A partitioned `__change_events` cannot be released, so it is not opened beside a hold.
            let is_refused = topic.starts_with("shielded/") || topic.starts_with("refused/");
            let due = !is_refused
                && !is_moved(topic)
                && matches!(role(topic), "due" | "expired" | "stale")
                && !self.executed.contains_key(topic);
            check!(self.failures, plan.actions.contains_key(topic) == due, "{topic} must be planned: {due}");
        }
        assert_eq!(self.apply(&cli, &plan), [""; 0]);
    }

    /// Without the holds. Which topics are preloaded is a race, and the comparison requires a record of each.
    fn apply_with_preloading(&mut self) -> Vec<String> {
        let cli = self.asking_cli();
        let plan = cli.plan(&["--namespace", "shop/shielded"]);
        assert_eq!(plan.actions.len(), 4, "{}", plan.document);
        self.apply(&cli, &plan)
    }

    /// Returns the topics that the audit log names as preloaded.
    fn apply(&mut self, cli: &Cli, plan: &Plan) -> Vec<String> {
        let mut preloaded = Vec::new();
        for (topic, outcome) in cli.apply(plan) {
            let as_expected = if topic.starts_with("shielded/") && is_skipped(&outcome, "changed", "") {
                // Another action had it preloaded just then. The next plan must finish what is left of this one.
                self.executed.insert(topic.clone(), plan.actions[&topic].clone());
                let next = cli.plan(&["--topic", &outcome.subject]);
                next.actions.is_empty() || cli.apply(&next)[&topic].status == Status::Done
            } else {
                self.executed.insert(topic.clone(), plan.actions[&topic].clone());
                outcome.status == Status::Done && outcome.freed_bytes == plan.actions[&topic].bytes
            };
            let (status, bytes, reasons) = (outcome.status, outcome.freed_bytes, &outcome.reasons);
            check!(self.failures, as_expected, "{topic} is {status:?} with {bytes} bytes freed: {reasons:?}");
            let records = cli.audit(&outcome.subject);
            preloaded
                .extend(records.iter().filter_map(|it| it["body"]["evidence"]["preloaded"].as_str()).map(topic_of));
        }
        println!("preloaded: {preloaded:?}");
        preloaded
    }

    /// Includes protected topics. Leaves out the topics that a direct trim destroys, and segments, which have no trim.
    fn direct_trims_free_the_planned_bytes(&mut self, unrestricted: &Plan) {
        let trimmable = |name: &str| !is_moved(name) && !name.starts_with("shadow/") && role(name) != "segment";
        let mut planned = BTreeMap::new();
        for (name, was) in self.before.topics.iter().filter(|(name, _)| trimmable(name)) {
            let bytes = unrestricted.actions.get(name).or(self.executed.get(name)).map_or(0, |action| action.bytes);
            planned.insert(name, bytes);
            let Ok(is) = self.cluster.topic(name) else { continue };
            if is.data().is_empty() {
                continue;
            }
            let mut trim = || {
                self.cluster.admin("POST", &format!("persistent/shop/{name}/trim"), Value::Null).unwrap();
                freed_bytes(was, Some(&self.cluster.topic(name).unwrap()))
            };
            // The first trim can move a cursor out of the last ledger, which only the next one frees.
            trim();
            // After a failed expiry or move, no trim reaches the planned bytes.
            eventually!(format!("{bytes} freed bytes of {name}"), trim(), |freed| *freed >= bytes
                || self.failures.0 > 0);
        }
        let after = self.cluster.list().unwrap();
        for (name, bytes) in planned {
            let freed = freed_bytes(&self.before.topics[name], after.topics.get(name));
            check!(self.failures, freed == bytes, "{name}: planned {bytes} bytes, direct trims free {freed}");
        }
    }
}
