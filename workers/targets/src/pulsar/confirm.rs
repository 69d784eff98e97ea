//! Confirms with the broker what a decision took from the metadata and the configuration.
//!
//! A broker checks a trim against its own policies. It checks neither the age given to an expiry nor the move of a
//! subscription, so these run only if everything is confirmed.

use std::sync::Arc;

use serde::Serialize;
use serde_json::{Value, json};
use trimtab_events::{CHANGE_EVENTS_OPEN, Candidate, Decision, Evidence, Level, Log, Policies, Setting, Verdict};

use super::act::PulsarAct;
use super::broker_settings::BrokerSettings;
use super::names::TopicName;
use super::policies::{self, NamespacePolicies, TopicLevel, TopicPolicies};
use super::preload::Prepared;
use crate::error::{Class, Result, TargetError};
use crate::{Confirmation, LoadGuard, Record, Skipped};

const UNCONFIRMED: &str = "unconfirmed";
const PRELOAD: &str = "preload";
/// A loaded topic's ledger list can change between two reads.
const LIST_COMPARISONS: usize = 3;

/// What the audit log records with the intent.
#[derive(Default, Serialize)]
struct Answers {
    broker: Value,
    effective_policies: Option<Policies>,
    /// The settings in which the broker differs from the configuration.
    differences: Vec<String>,
    /// The questions that the broker did not answer.
    unanswered: Vec<String>,
}

/// One confirmation in progress.
struct Check<'a> {
    act: &'a PulsarAct,
    name: &'a TopicName,
    /// The web addresses of the registered brokers.
    registered: Vec<String>,
    /// The action discards unacknowledged messages.
    discards: bool,
    broker: Option<Arc<BrokerSettings>>,
    answers: Answers,
    result: Confirmation,
}

/// Why a confirmation ends early.
enum Stop {
    Refused(&'static str, String),
    Failed(TargetError),
}

impl From<TargetError> for Stop {
    fn from(error: TargetError) -> Stop {
        Stop::Failed(error)
    }
}

type Step<T = ()> = std::result::Result<T, Stop>;

impl PulsarAct {
    pub(super) async fn confirm_with_broker(
        &self,
        decision: &Decision,
        seen: &mut Candidate,
        guard: LoadGuard<'_>,
        record: &dyn Record,
    ) -> Result<Confirmation> {
        let known = seen.topic().and_then(|t| Some((TopicName::of_subject(&t.subject)?, t.policies.present()?)));
        let Some((name, read)) = known else {
            return Err(TargetError::new(Class::Invalid, &decision.subject, "not a Pulsar topic with known policies"));
        };
        if decision.verdict == Verdict::Mark && read.topic_level_unknown.is_none() {
            return Ok(Confirmation::default());
        }
        let registered = self.allow_registered().await?.web;
        let mut check = Check {
            act: self,
            name: &name,
            registered,
            discards: !matches!(decision.verdict, Verdict::Trim | Verdict::StartClock | Verdict::Mark),
            broker: None,
            answers: Answers::default(),
            result: Confirmation::default(),
        };
        match check.run(read, guard, record).await {
            Ok(policies) => replace_policies(seen, policies),
            Err(Stop::Refused(rule, says)) => check.result.refusal = Some(Skipped { rule, says, alive: false }),
            Err(Stop::Failed(error)) => return Err(error),
        }
        Ok(Confirmation { answers: json!(check.answers), ..check.result })
    }

    /// The runtime settings of a broker, or of the first that answers.
    pub(super) async fn broker_settings(&self, url: Option<&str>) -> Result<Arc<BrokerSettings>> {
        // Errors are cached too: a tenant admin's request is refused every time.
        let read = async { Ok(self.admin.runtime_settings(url).await.map(Arc::new)) };
        self.settings.get(url.unwrap_or_default(), read).await?
    }
}

impl Check<'_> {
    /// Returns the effective policies. `read` are those from the metadata.
    async fn run(&mut self, read: &Policies, guard: LoadGuard<'_>, record: &dyn Record) -> Step<Policies> {
        self.check_broker(None).await?;
        self.check_local_store().await?;
        let namespace = self.read_namespace().await?;
        self.require_agreement()?;

        let (broker, side_effects) = (self.broker.as_deref(), &mut self.result.side_effects);
        let topic = match self.act.prepare_namespace(&self.name.namespace, broker, guard, record, side_effects).await? {
            Prepared::Refused(why) => return Err(Stop::Refused(PRELOAD, why)),
            Prepared::Ready { change_events } => self.read_topic(read, &change_events, &namespace).await?,
        };
        self.require_agreement()?;

        let configured = self.act.inventory.settings();
        let settings = self.broker.as_ref().map_or_else(|| configured.clone(), |broker| broker.applied_to(configured));
        let own = topic.unwrap_or_else(|| topic_level_of(read));
        let level = TopicLevel::Known(Arc::new([(self.name.base_subject(), own)].into()));
        let Evidence::Present(mut effective) = policies::effective(&parse(&namespace), &level, self.name, &settings)
        else {
            let why = format!("the policies of {} cannot be decoded; check the namespace", self.name.namespace);
            return Err(Stop::Refused(UNCONFIRMED, why));
        };
        if topic.is_none() {
            effective.topic_level_unknown.clone_from(&read.topic_level_unknown);
        }
        let Answers { differences, unanswered, .. } = &self.answers;
        self.result.differences = [&changed_policies(read, &effective)[..], differences, unanswered].concat();
        self.answers.effective_policies = Some(effective.clone());
        Ok(effective)
    }

    fn require_agreement(&self) -> Step {
        let problems = [&self.answers.differences[..], &self.answers.unanswered].concat();
        if !self.discards || problems.is_empty() {
            return Ok(());
        }
        let why = format!("the action discards messages, and the broker did not confirm it: {}", problems.join(". "));
        Err(Stop::Refused(UNCONFIRMED, why))
    }

    /// Records a request that failed.
    fn answered<T>(&mut self, answer: Result<T>) -> Option<T> {
        answer.map_err(|e| self.answers.unanswered.push(e.to_string())).ok()
    }

    async fn check_broker(&mut self, url: Option<&str>) -> Step {
        let answer = self.act.broker_settings(url).await.map_err(|mut e| {
            if e.class() == Class::Refused {
                e.what += ", which needs a superuser";
            }
            e
        });
        let Some(broker) = self.answered(answer) else { return Ok(()) };
        self.answers.broker = broker.summary();
        if let Some(difference) = broker.other_local_store(self.act.inventory.stores()) {
            return Err(Stop::Refused(UNCONFIRMED, difference.to_string()));
        }
        self.answers.differences.extend(broker.differences(&self.act.inventory).iter().map(ToString::to_string));
        self.broker = Some(broker);
        Ok(())
    }

    /// Host names prove nothing, since one store can have several. The broker must be registered in the store, or list
    /// the same ledgers for the topic.
    async fn check_local_store(&mut self) -> Step {
        let PulsarAct { admin, inventory, .. } = self.act;
        let is_registered = |url: &String| self.registered.iter().any(|known| known == url.trim_end_matches('/'));
        if admin.configured().iter().all(is_registered) {
            return Ok(());
        }
        for _ in 0..LIST_COMPARISONS {
            let Some(theirs) = self.answered(admin.stored_ledgers(self.name).await) else { return Ok(()) };
            let ours = inventory.list(self.name).await?;
            if ours.is_some_and(|(list, _)| list.ledgers.iter().map(|info| info.id).eq(theirs)) {
                return Ok(());
            }
        }
        let why = format!(
            "the broker lists other ledgers for {} than {} does; give the broker's metadataStoreUrl with --from, and an \
             --admin address of the same cluster",
            self.name.subject(),
            inventory.zk().servers()
        );
        Err(Stop::Refused(UNCONFIRMED, why))
    }

    /// The namespace's policies: the broker's, or the store's if the broker has none to add.
    async fn read_namespace(&mut self) -> Step<Value> {
        let (stores, namespace) = (self.act.inventory.stores(), &self.name.namespace);
        let node = stores.get_synced(&format!("/admin/policies/{namespace}")).await?;
        let stored: Value = node.and_then(|(value, _)| serde_json::from_slice(&value).ok()).unwrap_or_default();
        let same_store = stores.separate_configuration().is_none()
            && self.answers.differences.is_empty()
            && self.answers.unanswered.is_empty();
        if same_store && !self.discards {
            return Ok(stored);
        }
        let Some(live) = self.answered(self.act.admin.namespace_policies(namespace).await) else { return Ok(stored) };
        if live.is_null() {
            if !same_store {
                self.answers.unanswered.push(format!("the broker returned no policies for {namespace}"));
            }
            return Ok(stored);
        }
        let keys = ["retention_policies", "message_ttl_in_seconds", "subscription_expiration_time_minutes"];
        for key in keys.into_iter().filter(|key| live[key] != stored[key]) {
            self.answers.differences.push(format!(
                "{key} of {namespace} is {} on the broker and {} in the store that was read; give the broker's \
                 configurationMetadataStoreUrl with --configuration-metadata",
                live[key], stored[key]
            ));
        }
        Ok(live)
    }

    /// The topic's own policies, or `None` if the broker did not report them.
    async fn read_topic(
        &mut self,
        read: &Policies,
        change_events: &[TopicName],
        namespace: &Value,
    ) -> Step<Option<TopicPolicies>> {
        let PulsarAct { admin, inventory, .. } = self.act;
        // Most namespaces have no topic policies, which takes at most one request to show instead of eight.
        if !self.discards && inventory.settings().topic_policies.is_none() {
            match (read.topic_level_unknown.as_deref(), change_events) {
                (None, _) => return Ok(None),
                (Some(CHANGE_EVENTS_OPEN), [topic]) if admin.is_empty(topic).await => {
                    return Ok(Some(topic_level_of(read)));
                }
                _ => {}
            }
        }
        let clusters = self.answered(admin.topic_clusters(self.name).await).unwrap_or_default();
        self.check_replication(&clusters, namespace)?;
        let Some((own, owner)) = self.answered(admin.topic_policies_and_owner(self.name).await) else {
            return Ok(None);
        };
        // Brokers can differ, for example during a rolling restart.
        if self.broker.as_ref().is_some_and(|broker| broker.url != owner) {
            self.check_broker(Some(&owner)).await?;
        }
        Ok(Some(own))
    }

    /// A broker deletes a topic on loading if the topic's replication clusters leave out the local one.
    fn check_replication(&self, clusters: &[String], namespace: &Value) -> Step {
        let listed = |name: &str| clusters.iter().any(|cluster| cluster == name);
        let includes_local = match self.broker.as_ref().and_then(|broker| broker.get("clusterName")) {
            Some(local) => listed(local),
            // The local cluster serves the namespace, so it is one of the namespace's.
            None => (namespace["replication_clusters"].as_array())
                .is_some_and(|all| all.iter().filter_map(Value::as_str).all(listed)),
        };
        if clusters.is_empty() || includes_local {
            return Ok(());
        }
        let why = format!(
            "{} has the replication clusters {clusters:?}, and a broker of any other cluster deletes it on loading; add \
             this cluster, or use a superuser if it is listed",
            self.name.subject()
        );
        Err(Stop::Refused(UNCONFIRMED, why))
    }
}

fn parse(namespace: &Value) -> Evidence<NamespacePolicies> {
    NamespacePolicies::parse(namespace.to_string().as_bytes()).map_or_else(Evidence::Unknown, Evidence::Present)
}

fn topic_level_of(policies: &Policies) -> TopicPolicies {
    fn own<T>(setting: Setting<T>) -> Option<T> {
        (setting.level == Level::Topic).then_some(setting.value)
    }
    TopicPolicies {
        retention: own(policies.retention),
        ttl_s: own(policies.ttl_s),
        subscription_expiration_minutes: policies.subscription_expiration_minutes.and_then(own),
    }
}

fn changed_policies(read: &Policies, effective: &Policies) -> Vec<String> {
    let values = |policies: &Policies| {
        let retention = policies.retention.value;
        let expiration = policies.subscription_expiration_minutes.map_or(0, |setting| setting.value);
        [
            ("retention", format!("{} min and {} MiB", retention.minutes, retention.mib)),
            ("messageTTL", format!("{} s", policies.ttl_s.value)),
            ("subscriptionExpirationTime", format!("{expiration} min")),
        ]
    };
    let changed = values(read).into_iter().zip(values(effective)).filter(|(was, is)| was != is);
    changed.map(|((name, was), (_, is))| format!("the broker applies a {name} of {is}, not {was}")).collect()
}

fn replace_policies(seen: &mut Candidate, policies: Policies) {
    match seen {
        Candidate::Ledger(topic) => topic.policies = Evidence::Present(policies),
        Candidate::Subscriber(log) => {
            let expiration_s = policies.subscription_expiration_minutes.map(|setting| setting.value.saturating_mul(60));
            log.subscribers.iter_mut().for_each(|subscriber| subscriber.expiration_s = expiration_s);
            if let Log::Pulsar(topic) = &mut log.log {
                topic.policies = Evidence::Present(policies);
            }
        }
        Candidate::Orphan(_) => {}
    }
}
