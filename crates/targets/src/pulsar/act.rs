//! Executes decisions through the owning broker: expire, trim, verify the result in the metadata, unload the topic.

mod topic;

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::time::Instant;
use trimtab_events::{Candidate, Decision, Loaded, Position, Seen, Verdict};

use super::admin::Admin;
use super::binary::Binary;
use super::broker_inventory::BrokerInventory;
use super::broker_settings::BrokerSettings;
use super::cache::{self, TtlCache};
use super::inventory::{Brokers, PulsarInventory};
use super::names::TopicName;
use super::preload::Prepared;
use super::source::Source;
use super::subscribers::topic_of_subject;
use super::subscriptions::{
    ActionResult, Consume, Delete, Outcome, Restore, Skip, Step, Steps, Subscriber, SubscriptionOptions,
    SubscriptionState, Subscriptions, Trim,
};
use super::trim::{Load, Visit};
use crate::managed_ledger::Hole;
use crate::{Act, Confirmation, Effect, LoadGuard, Permit, Record, Skipped, Undo};
use trimtab_target_api::internal::loading::Loading;
use trimtab_target_api::{Class, Finding, Result, TargetError};

/// How an action waits for its result.
#[derive(Debug, Clone)]
pub struct ActOptions {
    /// How long to wait for the metadata to show the result before the action is reported as pending.
    pub settle: Duration,
    /// The initial interval between two reads of the metadata. It doubles up to 1 s.
    pub look_every: Duration,
}

impl Default for ActOptions {
    fn default() -> Self {
        ActOptions { settle: Duration::from_secs(30), look_every: Duration::from_millis(50) }
    }
}

/// Executes actions on a Pulsar cluster.
pub struct PulsarAct {
    pub(super) admin: Arc<Admin>,
    pub(super) binary: Arc<Binary>,
    pub(super) source: Source,
    subscriptions: Subscriptions,
    /// By namespace.
    pub(super) prepared: TtlCache<Prepared>,
    /// By broker address.
    pub(super) settings: TtlCache<Result<Arc<BrokerSettings>>>,
    /// When the brokers and the migration flag were last read.
    registered_at: Mutex<Option<Instant>>,
    options: ActOptions,
}

impl PulsarAct {
    /// Sends requests through `admin`, attaches to subscriptions through `binary`, and verifies through `inventory`.
    pub fn new(
        admin: Arc<Admin>,
        binary: Arc<Binary>,
        inventory: Arc<PulsarInventory>,
        options: ActOptions,
    ) -> PulsarAct {
        PulsarAct::with_source(admin, binary, Source::Store(inventory), options)
    }

    /// As [`PulsarAct::new`], for a cluster whose metadata is read through its brokers.
    pub fn through_brokers(
        admin: Arc<Admin>,
        binary: Arc<Binary>,
        inventory: Arc<BrokerInventory>,
        options: ActOptions,
    ) -> PulsarAct {
        PulsarAct::with_source(admin, binary, Source::Brokers(inventory), options)
    }

    fn with_source(admin: Arc<Admin>, binary: Arc<Binary>, source: Source, options: ActOptions) -> PulsarAct {
        let times = SubscriptionOptions { times: options.clone(), ..SubscriptionOptions::default() };
        let subscriptions = Subscriptions::with_source(admin.clone(), binary.clone(), source.clone(), times);
        let (prepared, settings, registered_at) = Default::default();
        PulsarAct { admin, binary, source, subscriptions, prepared, settings, registered_at, options }
    }

    /// Parses the decision's topic name, and refreshes the brokers unless a confirmation has just done so.
    async fn resolve_topic(&self, decision: &Decision) -> Result<TopicName> {
        let name = topic_of_subject(&decision.subject)?;
        if self.registered_at.lock().await.is_none_or(|at| at.elapsed() > cache::VALID_FOR) {
            self.allow_registered().await?;
        }
        Ok(name)
    }

    /// Moves or deletes a subscription.
    async fn change_subscription(
        &self,
        decision: &Decision,
        seen: &Candidate,
        record: &dyn Record,
        permit: &Permit,
    ) -> Result<Effect> {
        let what = || format!("executing {} on {}", decision.verdict, decision.subject);
        let consume = decision.consume.as_ref();
        let named = consume.and_then(|consume| Some((consume, TopicName::of_subject(&consume.log)?)));
        let Some((consume, topic)) = named else {
            return Err(TargetError::new(Class::Invalid, what(), "the decision names no topic"));
        };
        self.allow_registered().await?;
        self.prevent_preloading(&topic).await?;
        let subscriber = Subscriber {
            topic,
            subscription: consume.subscription.clone(),
            cursor: decision.seen,
            loaded: *loaded(seen) == Loaded::Yes,
        };
        // With several stale subscriptions the ledgers are freed only after the last one moves, so do not wait.
        let trim = if consume.stale.len() > 1 { Trim::Whatever } else { Trim::These(decision.ledgers.clone()) };
        let steps = PositionRecorder(record);
        let outcome = match decision.verdict {
            Verdict::Consume => {
                let job = Consume { subscriber, up_to: consume.to, trim };
                self.subscriptions.consume(&job, &steps, permit).await?
            }
            Verdict::DeleteSubscription => {
                self.subscriptions.delete(&Delete { subscriber, trim }, &steps, permit).await?
            }
            _ => return Err(TargetError::new(Class::Bug, what(), "Pulsar does not support this action")),
        };
        Ok(to_effect(outcome))
    }

    /// Lets both clients reach the brokers that are registered now. Fails during a metadata migration.
    pub(super) async fn allow_registered(&self) -> Result<Brokers> {
        let brokers = self.read_registered().await;
        *self.registered_at.lock().await = brokers.is_ok().then(Instant::now);
        brokers
    }

    async fn read_registered(&self) -> Result<Brokers> {
        self.source.check_migration().await?;
        let brokers = self.source.brokers(None).await?;
        self.admin.allow(&brokers.web).await;
        self.binary.allow(&brokers.binary).await;
        Ok(brokers)
    }

    /// Runs an action that loads the topic of `subject`. The store's inventory refuses a migrated cluster altogether.
    async fn load_safely(
        &self,
        subject: &str,
        is_loaded: bool,
        action: BoxFuture<'_, Result<Effect>>,
    ) -> Result<Effect> {
        let Source::Brokers(brokers) = &self.source else { return action.await };
        Ok(brokers.guard_ledger_ids(&topic_of_subject(subject)?, is_loaded, None, action).await?.0)
    }

    /// Unloads the topic unless a client has connected to it.
    async fn unload(&self, name: &TopicName, visit: &Visit<'_>, effect: &mut Effect) {
        let (unloaded, note) = Box::pin(visit.unload(&self.admin, &self.source, name)).await;
        effect.unloaded = unloaded;
        effect.notes.extend(note);
    }
}

/// Writes a subscription's position to the audit log before the subscription is changed. An undo needs it.
struct PositionRecorder<'a>(&'a dyn Record);

impl Steps for PositionRecorder<'_> {
    fn before<'b>(&'b self, step: Step<'b>) -> BoxFuture<'b, Result<()>> {
        let state = match step {
            Step::Acknowledge(state, _) | Step::Delete(state) | Step::PutBack(state, _) => state,
            Step::Ask | Step::Attach | Step::Detach => return futures::future::ready(Ok(())).boxed(),
        };
        match serde_json::to_value(RecordedPosition::of(state)) {
            Ok(recorded) => self.0.record(serde_json::json!({ "stood": recorded })),
            Err(e) => {
                let failed = TargetError::new(Class::Bug, "recording the subscription's position", e);
                futures::future::ready(Err(failed)).boxed()
            }
        }
    }
}

/// A subscription's position as the audit log stores it, under the key `stood`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct RecordedPosition {
    cursor: Seen,
    mark_delete: Position,
    resume_at: Option<Position>,
    /// The individually acknowledged ranges: the entry before the first one, and the last entry.
    holes: Vec<(Position, Position)>,
}

impl RecordedPosition {
    fn of(state: &SubscriptionState) -> RecordedPosition {
        let SubscriptionState { node, mark_delete, resume_at, .. } = state;
        let holes = node.info.holes.iter().map(|hole| (hole.after, hole.last)).collect();
        RecordedPosition { cursor: node.seen, mark_delete: *mark_delete, resume_at: *resume_at, holes }
    }
}

/// Converts the outcome of a subscription action to the form that the executor uses.
fn to_effect(outcome: Outcome<ActionResult>) -> Effect {
    let skipped = |rule, says, alive| Effect { skipped: Some(Skipped { rule, says, alive }), ..Effect::default() };
    match outcome {
        Outcome::Done(acted) => Effect {
            pending: acted.pending,
            unloaded: acted.unloaded,
            aim: acted.up_to,
            left_at: acted.node.as_ref().map(|node| node.info.mark_delete).or(acted.now),
            notes: acted.notes,
            ..Effect::default()
        },
        Outcome::Online(online) => {
            let consumers: Vec<&str> = online.who.iter().map(|consumer| consumer.consumer_name.as_str()).collect();
            let consumers = if consumers.is_empty() { String::new() } else { format!(": {}", consumers.join(", ")) };
            skipped("online", format!("{}{consumers}", online.how), true)
        }
        Outcome::Skipped(skip) => {
            let rule = match skip {
                Skip::Gone | Skip::CreatedAndRemoved | Skip::CreatedAndLeft(_) => "gone",
                Skip::Protected(_) => "protected",
                _ => "changed",
            };
            // Any unload writes a cursor, so only a move shows activity.
            let alive = matches!(skip, Skip::Moved(_) | Skip::Already(_));
            skipped(rule, skip.to_string(), alive)
        }
    }
}

/// Whether a broker had the topic loaded.
fn loaded(seen: &Candidate) -> &Loaded {
    seen.topic().map_or(&Loaded::No, |topic| &topic.loaded)
}

impl PulsarAct {
    async fn undo_consume(&self, undo: &Undo, record: &dyn Record, permit: &Permit) -> Result<Effect> {
        let Decision { consume, subject, seen, .. } = &undo.decision;
        let failed = |why: &str| TargetError::new(Class::Invalid, format!("restoring {subject}"), why);
        let named = consume.as_ref().and_then(|consume| Some((consume, TopicName::of_subject(&consume.log)?)));
        let (consume, topic) = named.ok_or_else(|| failed("the audit log entry names no topic"))?;
        let recorded = undo
            .evidence
            .iter()
            .rev()
            .find_map(|note| serde_json::from_value::<RecordedPosition>(note["stood"].clone()).ok());
        let recorded = recorded.ok_or_else(|| failed("the audit log has no previous position for the subscription"))?;
        let resume_at =
            recorded.resume_at.ok_or_else(|| failed("the audit log does not specify the message to resume at"))?;
        self.allow_registered().await?;
        let current = self.source.inventory().observe(subject).await?.ok_or_else(|| failed("the topic is gone"))?;
        // The metadata shows this, so the topic need not be loaded.
        let ledgers = current.topic().and_then(|topic| topic.ledgers.present());
        if ledgers.is_some_and(|list| list.iter().all(|info| info.id != resume_at.ledger)) {
            return Ok(to_effect(Outcome::Skipped(Skip::NoSuchEntry(format!("the data from {resume_at} on is gone")))));
        }
        let loaded = *loaded(&current) == Loaded::Yes;
        self.prevent_preloading(&topic).await?;
        let job = Restore {
            subscriber: Subscriber { topic, subscription: consume.subscription.clone(), cursor: *seen, loaded },
            left_at: undo.after.as_ref().and_then(|after| after.position),
            resume_at,
            holes: recorded.holes.into_iter().map(|(after, last)| Hole { after, last }).collect(),
        };
        Ok(to_effect(self.subscriptions.restore(&job, &PositionRecorder(record), permit).await?))
    }
}

impl Act for PulsarAct {
    fn loading(&self) -> Option<&dyn Loading> {
        Some(self)
    }

    fn confirm<'a>(
        &'a self,
        decision: &'a Decision,
        seen: &'a mut Candidate,
        guard: LoadGuard<'a>,
        record: &'a dyn Record,
        permit: &'a Permit,
    ) -> BoxFuture<'a, Result<Confirmation>> {
        self.confirm_with_broker(decision, seen, guard, record, permit).boxed()
    }

    fn check_credentials(&self) -> BoxFuture<'_, Result<()>> {
        self.verify_credentials().boxed()
    }

    fn examine(&self) -> BoxFuture<'_, Vec<Finding>> {
        self.check_brokers().boxed()
    }

    fn undo<'a>(&'a self, undo: &'a Undo, record: &'a dyn Record, permit: &'a Permit) -> BoxFuture<'a, Result<Effect>> {
        match undo.decision.verdict {
            Verdict::Consume => {
                self.load_safely(&undo.decision.subject, false, self.undo_consume(undo, record, permit).boxed()).boxed()
            }
            _ => futures::future::ready(Err(undo.impossible())).boxed(),
        }
    }

    fn act<'a>(
        &'a self,
        decision: &'a Decision,
        seen: &'a Candidate,
        record: &'a dyn Record,
        permit: &'a Permit,
    ) -> BoxFuture<'a, Result<Effect>> {
        if !decision.verdict.on_subscriber() {
            return self.act_on_topic(decision, seen, permit).boxed();
        }
        let action = self.change_subscription(decision, seen, record, permit).boxed();
        self.load_safely(&decision.subject, *loaded(seen) == Loaded::Yes, action).boxed()
    }

    fn tidy<'a>(
        &'a self,
        decision: &'a Decision,
        seen: &'a Candidate,
        permit: &'a Permit,
    ) -> BoxFuture<'a, Result<Effect>> {
        // If the last ledger is closed, the topic is not loaded, and a request about it would load it.
        if *loaded(seen) == Loaded::No {
            return futures::future::ok(Effect::default()).boxed();
        }
        let unload = async move {
            let mut effect = Effect::default();
            let name = self.resolve_topic(decision).await?;
            self.prevent_preloading(&name).await?;
            let load = if *loaded(seen) == Loaded::Yes { Load::Certain } else { Load::Possible };
            self.unload(&name, &Visit { load, ..Visit::new(permit) }, &mut effect).await;
            Ok(effect)
        };
        self.load_safely(&decision.subject, *loaded(seen) == Loaded::Yes, unload.boxed()).boxed()
    }
}
