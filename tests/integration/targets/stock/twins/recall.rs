//! Compares what trimtab frees and accounts for with what the brokers free and store.

use serde_json::Value::{self, Null};
use trimtab_tests::pulsar::Version;
use trimtab_tests::stock::twins::{Case, Feature, Policy, TopicCase, Twin};
use trimtab_tests::{eventually, http, now_ms};

use super::difference::Stored;
use super::operator::Operator;
use super::{Trial, expectation};
use crate::stock::fixture::check;

const SOURCES: [Twin; 2] = [Twin::Asking, Twin::Url];

/// Whether only retention and TTL decide what a load frees. The other policies depend on how long it lasts.
fn is_ordinary(case: &Case, topic: &TopicCase) -> bool {
    let is_plain =
        |policy: &Policy| matches!(policy, Policy::Retention(_) | Policy::MaxProducers | Policy::FormerDeduplication);
    let is_terminated = topic.feature == Some(Feature::Terminated);
    case.replication.is_none()
        && topic.hold.is_none()
        && matches!(topic.feature, None | Some(Feature::Partitioned | Feature::Terminated))
        && topic.local.iter().chain(&topic.global).all(is_plain)
        && case.policies.iter().all(|policy| is_plain(policy) || matches!(policy, Policy::Ttl(_)) && !is_terminated)
}

impl Trial {
    fn plan_namespace(&self, source: Twin, namespace: &str, more: &[&str]) -> Value {
        let operator = Operator::new(&self.clusters.east.rig, &[], source, source);
        operator.cli.run(&[&["plan", "--output", "json", "--namespace", namespace], more].concat()).json()
    }

    /// `loaded` has had a client and an open ledger for over a minute.
    pub(super) fn check_accounting(&mut self, loaded: &str) {
        let stats =
            self.clusters.east.admin("GET", &format!("persistent/{loaded}/stats"), Null).unwrap().json().unwrap();
        let case = self.cases.iter().find(|case| case.name == "plain").unwrap().clone();
        let stored = |(name, topic): (String, &TopicCase)| {
            self.before.in_east(&format!("{}/{}", Twin::Control.tenant(), topic.stored_name(&name))).unwrap().data()
        };
        let topics = Vec::from_iter(case.named_topics().map(stored));
        let before_any_is_due = jiff::Timestamp::from_millisecond(now_ms() - 3650 * 86_400_000).unwrap().to_string();
        for source in SOURCES {
            let open = &self.plan_namespace(source, super::namespace_of(loaded), &[])["accounting"];
            check!(self.failures, open["open_ledger_bytes"] == stats["storageSize"], "{source:?}: {open} for {stats}");

            let plan = self.plan_namespace(source, &case.namespace(Twin::Control), &["--now", &before_any_is_due]);
            // Pulsar 4 has no safe request for the last ledger of an unloaded topic with a cursor.
            let hidden = usize::from(source == Twin::Url && self.clusters.east.version < Version::V5_0);
            let bytes: i64 = topics.iter().flat_map(|data| data.values().rev().skip(hidden)).sum();
            let all = &plan["accounting"];
            let is_complete = all["scanned_bytes"] == bytes
                && all["unmeasured_ledgers"].as_u64() >= Some((hidden * topics.len()) as u64);
            check!(self.failures, is_complete, "{source:?}: {bytes} bytes are stored, but the plan has {all}");
        }
    }

    /// Expires and trims the control twin directly. `applied` is the state after trimtab's actions.
    pub(super) fn check_recall(&mut self, applied: &Stored) {
        let mut names = Vec::new();
        for case in self.cases.iter().filter(|case| case.twins.contains(&Twin::Control)) {
            for (name, topic) in case.named_topics().filter(|(_, topic)| is_ordinary(case, topic)) {
                let (namespace, name) = (case.namespace(Twin::Control), topic.stored_name(&name));
                let expires = expectation::effective(case, topic, Policy::Ttl(true)) == Some(Policy::Ttl(true));
                self.trim_directly(&format!("{}/{name}", Twin::Control.tenant()), expires);
                self.consented.insert(namespace);
                names.push(name);
            }
        }
        let control = Stored::read(&mut self.clusters);
        for source in SOURCES {
            let (mut due, mut missed) = (0, 0);
            for name in &names {
                let own = format!("{}/{name}", source.tenant());
                let Some((was, is)) = self.before.in_east(&own).zip(applied.in_east(&own)) else { continue };
                let kept = control.in_east(&format!("{}/{name}", Twin::Control.tenant())).unwrap().data().len();
                let [had, has]: [i64; 2] = [was, is].map(|topic| topic.data().values().rev().skip(kept).sum());
                check!(self.failures, has == 0, "{own} still has {has} bytes that a direct trim frees");
                (due, missed) = (due + had, missed + has);
            }
            println!("{source:?} has freed {} of {due} due bytes", due - missed);
            check!(self.failures, due > 0, "nothing was due for {source:?}");
        }
        // The empty ledgers that the actions have left never become due.
        if applied.in_east(&format!("{}/{}", Twin::Url.tenant(), names[0])).is_some() {
            let later = jiff::Timestamp::from_millisecond(now_ms() + 30 * 86_400_000).unwrap().to_string();
            let plan = self.plan_namespace(
                Twin::Url,
                &format!("{}/default-retention", Twin::Url.tenant()),
                &["--now", &later],
            );
            check!(self.failures, plan["totals"]["proposed"]["acts"] == 0 && plan["totals"]["unknown"] == 0, "{plan}");
        }
    }

    /// Follows the manual's steps for a topic whose namespace no longer lists this cluster.
    pub(super) fn check_left_over_topic(&mut self) {
        let case = self.cases.iter().find(|case| case.name == "moved-away").unwrap();
        let (namespace, (name, _)) = (case.namespace(Twin::Control), case.named_topics().next().unwrap());
        let plan = self.plan_namespace(Twin::Asking, &namespace, &["--now", "2001-01-01T00:00:00Z"]);
        check!(self.failures, plan["items"][0]["verdict"] == "report", "nothing is due, and all is left over: {plan}");

        let (east, tenant) = (&mut self.clusters.east, Twin::Control.tenant());
        let allowed = serde_json::json!([east.rig.name(), "west"]);
        east.admin("POST", &format!("namespaces/{namespace}/allowedClusters"), allowed).unwrap();
        east.admin("DELETE", &format!("persistent/{tenant}/{name}"), Null).unwrap();
        check!(self.failures, !east.list_tenant(&tenant).unwrap().topics.contains_key(&name), "{name} is not deleted");
        self.reported.insert(format!("east: /admin/policies/{namespace} was created, changed or deleted"));
        self.consented.insert(namespace);
    }

    fn trim_directly(&self, name: &str, expires: bool) {
        let east = &self.clusters.east;
        let call = |method, resource: &str| east.admin(method, &format!("persistent/{name}/{resource}"), Null);
        // Assigns the bundle without preloading it.
        let events =
            format!("{}/lookup/v2/topic/persistent/{}/__change_events", east.rig.web(), super::namespace_of(name));
        http::request("GET", &events, None, None).unwrap().ok().unwrap();
        if expires {
            let has_backlog =
                |stats: &Value| stats["subscriptions"].as_object().unwrap().values().any(|it| it["msgBacklog"] != 0);
            let expire = || {
                // The broker refuses this while an expiry runs, or if a subscription has no backlog.
                let _ = call("POST", "all_subscription/expireMessages/86400");
                call("GET", "stats?getPreciseBacklog=true").unwrap().json().unwrap()
            };
            eventually!("the backlogs expire", expire(), |stats| !has_backlog(stats));
        }
        // The second load moves the cursors off the end of their ledger.
        for _ in 0..2 {
            call("POST", "trim").unwrap();
            call("PUT", "unload").unwrap();
        }
    }
}
