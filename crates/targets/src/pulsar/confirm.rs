//! Confirms with the broker what a decision took from the metadata and the configuration.
//!
//! A broker checks a trim against its own policies. It checks neither the age given to an expiry nor the move of a
//! subscription, so these run only if everything is confirmed.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::Serialize;
use serde_json::{Value, json};
use trimtab_events::internal::load::{LoadFacts, OwnPolicies};
use trimtab_events::internal::units::show_seconds;
use trimtab_events::{Candidate, Decision, Evidence, LedgerCandidate, Log, Policies, Verdict};

use super::act::PulsarAct;
use super::allow_list;
use super::assemble::remove_dedup_cursor;
use super::broker_settings::BrokerSettings;
use super::change_events::Contents;
use super::loading::{add_local_policies, assumed_facts, with_broker};
use super::names::TopicName;
use super::policies::{self, NamespacePolicies, TopicLevel, TopicPolicies};
use super::preload::Prepared;
use super::source::Source;
use crate::{Confirmation, LoadGuard, Permit, Record, Skipped};
use trimtab_target_api::{Class, Result, TargetError};

/// A loaded topic's ledger list can change between two reads.
const LIST_COMPARISONS: usize = 3;

/// What the audit log records with the intent.
#[derive(Default, Serialize)]
struct Answers {
    broker: Value,
    effective_policies: Option<Policies>,
    /// Whether deduplication is enabled. Requested only for a topic with a deduplication cursor.
    #[serde(skip_serializing_if = "Option::is_none")]
    deduplication: Option<bool>,
    /// The settings in which the broker differs from the configuration.
    differences: Vec<String>,
    /// The questions that the broker did not answer.
    unanswered: Vec<String>,
}

/// One confirmation in progress.
struct Check<'a> {
    act: &'a PulsarAct,
    name: &'a TopicName,
    topic: &'a LedgerCandidate,
    /// The web addresses of the registered brokers.
    registered: Vec<String>,
    /// The action discards unacknowledged messages.
    discards: bool,
    has_dedup_cursor: bool,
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

fn unconfirmed(why: String) -> Stop {
    Stop::Refused(Skipped::UNCONFIRMED, why)
}

type Step<T = ()> = std::result::Result<T, Stop>;

impl PulsarAct {
    pub(super) async fn confirm_with_broker(
        &self,
        decision: &Decision,
        seen: &mut Candidate,
        guard: LoadGuard<'_>,
        record: &dyn Record,
        permit: &Permit,
    ) -> Result<Confirmation> {
        let known = seen.topic().and_then(|t| Some((TopicName::of_subject(&t.subject)?, t, t.policies.present()?)));
        let Some((name, topic, read)) = known else {
            return Err(TargetError::new(Class::Invalid, &decision.subject, "not a Pulsar topic with known policies"));
        };
        if let Source::Brokers(brokers) = &self.source
            && let Some(refusal) = brokers.ledger_ids.refusal()
        {
            let mut confirmation = Confirmation::default();
            confirmation.refusal = Some(refusal);
            return Ok(confirmation);
        }
        let has_dedup_cursor = seen.topic().is_some_and(LedgerCandidate::has_dedup_cursor);
        if decision.verdict == Verdict::Mark && read.topic_level_unknown.is_none() && !has_dedup_cursor {
            return Ok(Confirmation::default());
        }
        if let Source::Store(store) = &self.source {
            store.zk().gather().await;
        }
        let registered = self.allow_registered().await?.web;
        let mut check = Check {
            act: self,
            name: &name,
            topic,
            registered,
            discards: !matches!(decision.verdict, Verdict::Trim | Verdict::StartClock | Verdict::Mark),
            has_dedup_cursor,
            broker: None,
            answers: Answers::default(),
            result: Confirmation::default(),
        };
        let result = check.run(read, guard, record, permit).await;
        let Check { result: mut confirmation, answers, .. } = check;
        match result {
            Ok(policies) => apply_answers(seen, policies, answers.deduplication),
            Err(Stop::Refused(rule, says)) => confirmation.refusal = Some(Skipped { rule, says, alive: false }),
            Err(Stop::Failed(error)) => return Err(error),
        }
        confirmation.answers = json!(answers);
        Ok(confirmation)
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
    async fn run(
        &mut self,
        read: &Policies,
        guard: LoadGuard<'_>,
        record: &dyn Record,
        permit: &Permit,
    ) -> Step<Policies> {
        self.check_broker(None).await?;
        let namespace = self.read_namespace().await?;
        self.require_agreement()?;
        self.check_version().await?;

        let (broker, side_effects) = (self.broker.as_deref(), &mut self.result.side_effects);
        let change_events = match self
            .act
            .prepare_namespace(&self.name.namespace, broker, guard, record, Some(permit), side_effects)
            .await?
        {
            Prepared::Refused(why) => return Err(Stop::Refused(Skipped::PRELOAD, why)),
            Prepared::Ready { change_events } => change_events,
        };
        // This asks about the topic, which preloads unless the bundles are assigned.
        self.check_local_store().await?;
        let own = self.read_topic(&change_events).await?;
        if self.has_dedup_cursor {
            self.answers.deduplication = self.answered(self.act.admin.deduplicates(self.name).await);
        }
        self.require_agreement()?;

        let configured = &self.act.source.settings(&self.name.namespace).await?;
        let settings = self.broker.as_ref().map_or_else(|| configured.clone(), |broker| broker.applied_to(configured));
        let level = TopicLevel::Known(Arc::new([(self.name.base_subject(), TopicPolicies::of(&own))].into()));
        let decoded = NamespacePolicies::of_json(&namespace);
        let Evidence::Present(effective) = policies::effective(&decoded, &level, self.name, &settings) else {
            let why = format!("the policies of {} cannot be decoded; check the namespace", self.name.namespace);
            return Err(unconfirmed(why));
        };
        let mut assumed = assumed_facts(&self.name.namespace, allow_list::of_namespace(&namespace), &settings);
        if let Source::Store(store) = &self.act.source {
            add_local_policies(store, &mut assumed).await?;
        }
        let namespace = Arc::new(with_broker(assumed, self.broker.as_deref(), &self.act.admin).await);
        self.result.load = Some(LoadFacts {
            namespace,
            own: Some(OwnPolicies { drops_dedup_cursor: self.answers.deduplication == Some(false), ..own }),
        });
        let Answers { differences, unanswered, .. } = &self.answers;
        self.result.differences = [&changed_policies(read, &effective)[..], differences, unanswered].concat();
        if self.answers.deduplication == Some(false) {
            let note = "deduplication is disabled, so its cursor holds nothing; plan with --ask-brokers";
            self.result.differences.push(note.to_owned());
        }
        self.answers.effective_policies = Some(effective.clone());
        Ok(effective)
    }

    fn require_agreement(&self) -> Step {
        let problems = [&self.answers.differences[..], &self.answers.unanswered].concat();
        if !self.discards || problems.is_empty() {
            return Ok(());
        }
        let why = format!("the action discards messages, and the broker did not confirm it: {}", problems.join(". "));
        Err(unconfirmed(why))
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
        if let Source::Store(inventory) = &self.act.source
            && let Some(difference) = broker.other_local_store(inventory.stores())
        {
            return Err(unconfirmed(difference.to_string()));
        }
        let differences = self.act.source.differences(&broker, &self.name.namespace).await?;
        self.answers.differences.extend(differences.iter().map(ToString::to_string));
        self.broker = Some(broker);
        Ok(())
    }

    /// An older broker would discard the messages and then lack the call that trims them.
    async fn check_version(&self) -> Step {
        if self.discards
            && let Some((major @ ..3, minor)) = self.act.admin.release().await
        {
            return Err(unconfirmed(format!("the broker runs Pulsar {major}.{minor}; upgrade it to 3.0 or later")));
        }
        Ok(())
    }

    /// Host names prove nothing, since one store can have several. The broker must be registered in the store, or list
    /// the same ledgers for the topic.
    async fn check_local_store(&mut self) -> Step {
        let PulsarAct { admin, source: Source::Store(inventory), .. } = self.act else { return Ok(()) };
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
            "the broker lists other ledgers for {} than {} does; give the broker's metadataStoreUrl with \
                 --from, and an --admin address of the same cluster",
            self.name.subject(),
            inventory.zk().servers()
        );
        Err(unconfirmed(why))
    }

    /// The namespace's policies: the broker's, or the store's if the broker has none to add.
    async fn read_namespace(&mut self) -> Step<Value> {
        let namespace = &self.name.namespace;
        let stored = self.act.source.namespace_policies(&self.act.admin, namespace).await?;
        let Source::Store(inventory) = &self.act.source else { return Ok(stored) };
        let same_store = inventory.stores().separate_configuration().is_none()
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
        let clusters = |policies: &Value| BTreeSet::from_iter(allow_list::of_namespace(policies).clusters);
        if !clusters(&live).is_subset(&clusters(&stored)) {
            return Err(unconfirmed(format!(
                "the broker has other replication clusters for {namespace} than the store that was read; give the \
                 broker's configurationMetadataStoreUrl with --configuration-metadata"
            )));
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

    /// The topic's own policies.
    async fn read_topic(&mut self, change_events: &[TopicName]) -> Step<OwnPolicies> {
        let PulsarAct { admin, source, .. } = self.act;
        // Most namespaces have no topic policies, which takes at most one request to show instead of 15.
        if !self.discards {
            let topic = std::slice::from_ref(self.name);
            match (source.policy_evidence(&self.name.namespace, topic).await?, change_events) {
                (Contents::Empty, _) => return Ok(OwnPolicies::default()),
                (Contents::Open, [events]) if admin.is_empty(events).await => {
                    return Ok(OwnPolicies::default());
                }
                _ => {}
            }
        }
        let (own, owner) = admin.own_policies(self.name, self.topic).await.map_err(|e| {
            unconfirmed(format!("the topic's policies can delete it on loading, and they are unknown: {e}"))
        })?;
        // Brokers can differ, for example during a rolling restart.
        if self.broker.as_ref().is_some_and(|broker| broker.url != owner) {
            self.check_broker(Some(&owner)).await?;
        }
        Ok(own)
    }
}

fn changed_policies(read: &Policies, effective: &Policies) -> Vec<String> {
    let show_minutes =
        |minutes: i64| if minutes < 0 { "unlimited time".to_owned() } else { show_seconds(minutes.saturating_mul(60)) };
    // The numbers are compared, because their texts are rounded.
    let values = |policies: &Policies| {
        let (retention, ttl_s) = (policies.retention.value, policies.ttl_s.value);
        let expiration = policies.subscription_expiration_minutes.map_or(0, |setting| setting.value);
        let size = if retention.mib < 0 { "unlimited size".to_owned() } else { format!("{} MiB", retention.mib) };
        [
            (
                "retention",
                [retention.minutes, retention.mib],
                format!("{} and {size}", show_minutes(retention.minutes)),
            ),
            ("messageTTL", [ttl_s, 0], show_seconds(ttl_s)),
            ("subscriptionExpirationTime", [expiration, 0], show_minutes(expiration)),
        ]
    };
    let changed = values(read).into_iter().zip(values(effective)).filter(|(was, is)| was.1 != is.1);
    changed.map(|((name, _, was), (_, _, is))| format!("the broker applies a {name} of {is}, not {was}")).collect()
}

fn apply_answers(seen: &mut Candidate, policies: Policies, deduplication: Option<bool>) {
    let topic = match seen {
        Candidate::Ledger(topic) => topic,
        Candidate::Subscriber(log) => {
            let expiration_s = policies.subscription_expiration_minutes.map(|setting| setting.value.saturating_mul(60));
            log.subscribers.iter_mut().for_each(|subscriber| subscriber.expiration_s = expiration_s);
            let Log::Pulsar(topic) = &mut log.log else { return };
            topic
        }
        Candidate::Orphan(_) => return,
    };
    topic.policies = Evidence::Present(policies);
    if deduplication == Some(false) {
        remove_dedup_cursor(topic);
    }
}
