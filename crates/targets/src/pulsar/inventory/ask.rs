//! Completes a scan with answers from brokers (`--ask-brokers`).

use std::collections::HashMap;
use std::sync::Arc;

use futures::future::{self, BoxFuture, FutureExt};
use futures::stream::{self, StreamExt, TryStreamExt};
use trimtab_events::internal::v1::Gap;
use trimtab_events::{Cursor, CursorKind, LedgerCandidate, Loaded, TopicClass};

use super::{NamespaceScan, PulsarInventory, topic_item};
use crate::pulsar::admin::inventory::LoadState;
use crate::pulsar::assemble::apply_broker_cursors;
use crate::pulsar::policies::{self, TopicLevel, TopicPolicies};
use crate::pulsar::system_bundles::SystemBundles;
use crate::pulsar::{Admin, BrokerCursor, TopicName};
use crate::{Item, Reads, ReadsOf};
use trimtab_target_api::{Class, Result, TargetError};

/// Topics whose policies are requested concurrently.
const WINDOW: usize = 16;

/// Requests from brokers what the metadata does not contain.
pub trait AskBrokers: Send + Sync {
    /// The policies of one topic, by its name without `-partition-<n>`.
    fn topic_policies<'a>(&'a self, name: &'a TopicName) -> BoxFuture<'a, Result<TopicPolicies>>;
    /// The subscription cursors of a loaded topic, by decoded name.
    fn standing<'a>(&'a self, name: &'a TopicName) -> BoxFuture<'a, Result<HashMap<String, BrokerCursor>>>;
    /// Records evidence that asking may erase. Must be stored before it returns.
    fn record<'a>(&'a self, evidence: &'a [LedgerCandidate]) -> BoxFuture<'a, Result<()>>;
    /// Not called: a scan does not ask where that could preload topics.
    fn loaded<'a>(&'a self, _namespace: &'a str, _topics: &'a [String]) -> BoxFuture<'a, Result<()>> {
        future::ok(()).boxed()
    }
    /// The client that the questions go through. The scan gives it the addresses of the registered brokers.
    fn admin(&self) -> Option<&Admin> {
        None
    }
}

impl NamespaceScan {
    /// Remembers a failed question. A 404 concerns one topic, such as a deleted topic or a stray partition.
    fn answered<T>(&self, answer: Result<T>) -> Option<T> {
        answer.map_err(|e| (e.class() != Class::Gone).then(|| self.failed_question.set(e))).ok()
    }

    /// Makes the scan incomplete if a question failed.
    pub(super) fn problem(&self) -> Option<Item> {
        self.failed_question.get().map(|e| Item::Problem(format!("cannot ask the brokers: {e}")))
    }
}

impl PulsarInventory {
    /// Replaces the configured broker defaults with those of a running broker. Returns the differences.
    ///
    /// # Errors
    /// If no broker answers, or the role is not a superuser.
    pub async fn adopt_broker_settings(&mut self, admin: &Admin) -> Result<Vec<String>> {
        admin.allow(&self.brokers().await?.web).await;
        let broker = admin.runtime_settings(None).await?;
        let differences = broker.other_defaults(&self.settings).into_iter().map(|one| one.message).collect();
        self.settings = broker.applied_to(&self.settings);
        Ok(differences)
    }

    pub(in crate::pulsar) fn asked_brokers(&self) -> Option<&Admin> {
        self.ask.as_ref()?.admin()
    }

    /// Without its policies, a namespace may be replicated.
    pub(super) fn ask_in(&self, scan: &NamespaceScan) -> Option<&dyn AskBrokers> {
        self.ask.as_deref().filter(|_| scan.may_ask && scan.facts.policies.present().is_some())
    }

    async fn discover_brokers(&self, ask: &dyn AskBrokers) -> Result<()> {
        if let Some(admin) = ask.admin() {
            admin.allow(&self.brokers().await?.web).await;
        }
        Ok(())
    }

    /// Asks for the consumers and positions of a loaded topic. If the topic was unloaded a moment ago, asking loads it
    /// again, so its state is recorded first.
    pub(super) async fn add_broker_cursors(
        &self,
        scan: &NamespaceScan,
        name: &TopicName,
        topic: &mut LedgerCandidate,
    ) -> Result<()> {
        let Some(ask) = self.ask_in(scan) else { return Ok(()) };
        let is_subscription = |cursor: &Cursor| cursor.kind == CursorKind::Subscription;
        if !topic.cursors.present().is_some_and(|cursors| cursors.iter().any(is_subscription))
            || topic.loaded != Loaded::Yes
        {
            return Ok(());
        }
        // This finds the broker at which the question opens no further reader of `__change_events`.
        if ask.admin().is_some() && scan.answered(Box::pin(self.prepare_once(ask, scan)).await).is_none() {
            return Ok(());
        }
        ask.record(std::slice::from_ref(topic)).await?;
        // Without an answer they stay unknown, and are kept.
        let mut reported = ask.standing(name).await;
        if reported.is_err() {
            // The owner may have registered since the brokers were listed.
            self.discover_brokers(ask).await?;
            reported = ask.standing(name).await;
        }
        if let Some(reported) = scan.answered(reported) {
            apply_broker_cursors(topic, &reported);
        }
        Ok(())
    }

    /// Reads a topic for a scan, without a deduplication cursor that its broker would delete.
    pub(super) async fn scan_topic(
        &self,
        scan: &NamespaceScan,
        name: &TopicName,
        reads: ReadsOf<'_>,
    ) -> Result<Option<LedgerCandidate>> {
        let Some(mut topic) = self.read_topic(scan, name, reads).await? else { return Ok(None) };
        if let Some(ask) = self.ask_in(scan)
            && let Some(admin) = ask.admin()
            && topic.class == TopicClass::User
            && matches!(topic.loaded, Loaded::No | Loaded::LeftOver)
            && topic.has_dedup_cursor()
            && scan.answered(self.prepare_once(ask, scan).await).is_some()
            && scan.answered(admin.deduplicates(name).await) == Some(false)
        {
            self.loads.drop_dedup_cursor(&mut topic).await;
        }
        Ok(Some(topic))
    }

    /// Asks the owner about a topic whose last ledger is open. `None` without an answer.
    pub(super) async fn ask_loaded(&self, scan: &NamespaceScan, name: &TopicName) -> Option<Loaded> {
        let ask = self.ask_in(scan)?;
        let admin = ask.admin()?;
        scan.answered(self.prepare_once(ask, scan).await)?;
        match scan.answered(admin.load_state(name).await)? {
            LoadState::Loaded => Some(Loaded::Yes),
            LoadState::Unloaded { .. } => Some(Loaded::LeftOver),
            LoadState::Unknown(_) => None,
        }
    }

    async fn prepare_once(&self, ask: &dyn AskBrokers, scan: &NamespaceScan) -> Result<bool> {
        scan.prepared.get_or_init(|| self.prepare_questions(ask, scan)).await.clone()
    }

    /// Assigns the bundles of `__change_events`. A scan changes nothing, so it refuses to have any topic preloaded.
    /// Returns true if the broker shows that no topic has policies, which saves the requests for each topic.
    async fn prepare_questions(&self, ask: &dyn AskBrokers, scan: &NamespaceScan) -> Result<bool> {
        let namespace = &scan.name;
        self.discover_brokers(ask).await?;
        let broker = self.reader().broker().await?;
        let system = SystemBundles::new(self.stores(), namespace, broker.as_deref());
        let partitions = system.change_events_without_preloading().await?;
        for partition in &partitions {
            match ask.admin() {
                Some(admin) => admin.assign_bundle(partition).await?,
                None => drop(ask.standing(partition).await?),
            }
        }
        self.reader().isolate_change_events(&partitions).await?;
        Ok(match (&scan.facts.topic_level, ask.admin(), partitions.as_slice()) {
            (TopicLevel::Unknown(why), Some(admin), [topic]) if Gap::parse(why) == Gap::ChangeEventsOpen => {
                admin.is_empty(topic).await
            }
            _ => false,
        })
    }

    /// Reads the topics of a namespace, with their policies as the brokers report them.
    pub(super) async fn scan_with_broker_policies(
        &self,
        scan: &NamespaceScan,
        names: &[TopicName],
        reads: ReadsOf<'_>,
    ) -> Result<Vec<Item>> {
        let Some(ask) = self.ask_in(scan) else { return Ok(Vec::new()) };
        let mut asked: Vec<_> = names.iter().filter(|name| name.class == TopicClass::User).cloned().collect();
        asked.dedup_by(|a, b| a.base() == b.base());
        let prepared = &if asked.is_empty() { Ok(true) } else { self.prepare_once(ask, scan).await };
        let request = |name: TopicName| async move {
            let answer = match prepared {
                Ok(true) => Ok(TopicPolicies::default()),
                Ok(false) => ask.topic_policies(&name).await,
                Err(e) => Err(e.clone()),
            };
            (name.base_subject(), answer)
        };
        let answers: &HashMap<_, _> = &stream::iter(asked).map(request).buffered(WINDOW).collect().await;
        let read = |name: TopicName| async move {
            let level = answers.get(&name.base_subject()).map(|answer| match answer {
                Ok(own) => TopicLevel::Known(Arc::new([(name.base_subject(), *own)].into())),
                Err(e) => TopicLevel::Unknown(format!("asking a broker failed: {e}")),
            });
            let policies = level.map(|level| policies::effective(&scan.facts.policies, &level, &name, &self.settings));
            let completed = |mut topic: LedgerCandidate| {
                topic.policies = policies.clone().unwrap_or(topic.policies);
                topic
            };
            // What must be read depends on the topic's own policies.
            let reads = |topic: &LedgerCandidate| -> Reads { reads(&completed(topic.clone())) };
            Ok::<_, TargetError>(self.scan_topic(scan, &name, &reads).await?.map(completed).map(topic_item))
        };
        let topics: Vec<_> =
            stream::iter(names.to_vec()).map(read).buffered(self.stores.window()).try_collect().await?;
        // A 404 for every topic points to a wrong address or proxy.
        let all_failed = answers.values().all(Result::is_err);
        let mut failures = answers.values().filter_map(|answer| answer.as_ref().err());
        if let Some(e) = failures.find(|e| all_failed || e.class() != Class::Gone) {
            let _ = scan.failed_question.set(e.clone());
        }
        Ok(topics.into_iter().flatten().chain(scan.problem()).collect())
    }
}
