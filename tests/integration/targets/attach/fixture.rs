//! A Pulsar cluster, with trimtab's inventory and subscription actions connected to it.

use std::sync::{Arc, Mutex};

use futures::future::{BoxFuture, FutureExt};
use serde_json::Value;
use tokio::runtime::Runtime;
use trimtab_events::{LastLedger, Position};
use trimtab_targets::pulsar::subscriptions::{
    ActionResult, Consume, Online, Outcome, Skip, Step, Steps, Subscriber, SubscriptionOptions, Subscriptions, Trim,
};
use trimtab_targets::pulsar::wire::SubType;
use trimtab_targets::pulsar::{
    Admin, AdminOptions, Binary, BinaryOptions, CursorNode, PulsarInventory, Settings, TopicName,
};
use trimtab_targets::{Connection, Mode, Permit, RateLimiter, TargetError, Zk, ZkOptions};
use trimtab_tests::eventually;
use trimtab_tests::eventually::LIMIT;
use trimtab_tests::http::{self, Reply};
use trimtab_tests::java::segment;
use trimtab_tests::pulsar::{Builder, PulsarRig, SUPERUSER};

use super::client::Client;

pub(crate) struct Fixture {
    pub(crate) rig: Arc<PulsarRig>,
    pub(crate) runtime: Runtime,
    pub(crate) inventory: Arc<PulsarInventory>,
    pub(crate) subscriptions: Arc<Subscriptions>,
    pub(crate) rest: AdminApi,
}

/// The admin API of a rig's first broker, as the superuser.
#[derive(Clone)]
pub(crate) struct AdminApi {
    web: String,
    pub(crate) token: Option<String>,
}

impl AdminApi {
    /// Sends a request that must succeed. `path` is relative to the broker's web address.
    pub(crate) fn call(&self, method: &str, path: &str, json: Option<&str>) -> Reply {
        let url = format!("{}/{path}", self.web);
        http::request(method, &url, self.token.as_deref(), json).unwrap().ok().unwrap()
    }

    /// Creates a subscription at the earliest position. Uses the binary protocol, because the admin API decodes
    /// subscription names twice.
    pub(crate) fn subscribe(&self, topic: &str, subscription: &str) {
        self.consumer(topic, subscription, SubType::Exclusive).unwrap().close();
    }

    pub(crate) fn unsubscribe(&self, topic: &str, subscription: &str) {
        let path = format!("admin/v2/persistent/{}/subscription/{}", path(topic), segment(subscription));
        self.call("DELETE", &path, None);
    }

    /// Unloads a topic once its acknowledgements are stored. An unload discards those that wait for a new cursor
    /// ledger.
    pub(crate) fn unload(&self, topic: &str) {
        self.await_stored_acks(topic);
        self.call("PUT", &format!("admin/v2/persistent/{}/unload", path(topic)), None);
    }

    /// Waits until no cursor of the topic is switching to a new cursor ledger. The switch also writes the cursor node.
    pub(crate) fn await_stored_acks(&self, topic: &str) {
        let stats =
            || self.call("GET", &format!("admin/v2/persistent/{}/internalStats", path(topic)), None).json().unwrap();
        let switching = |stats: &Value| {
            stats["cursors"].as_object().unwrap().values().any(|cursor| cursor["state"] == "SwitchingLedger")
        };
        eventually!("stored acknowledgements", stats(), |stats| !switching(stats));
    }

    /// Returns the topic's statistics. The request loads the topic.
    pub(crate) fn stats(&self, topic: &str) -> Value {
        self.call("GET", &format!("admin/v2/persistent/{}/stats", path(topic)), None).json().unwrap()
    }

    /// The binary address of the topic's owner. Uses the HTTP lookup, which does not load the whole bundle.
    pub(crate) fn owner(&self, topic: &str) -> String {
        let found = self.call("GET", &format!("lookup/v2/topic/persistent/{}", path(topic)), None).json().unwrap();
        found["brokerUrl"].as_str().unwrap().to_owned()
    }

    pub(crate) fn producer(&self, topic: &str) -> Client {
        Client::producer(&self.owner(topic), self.token.as_deref(), &format!("persistent://{topic}"))
    }

    /// Connects a consumer to an existing subscription, or returns the broker's error.
    pub(crate) fn consumer(&self, topic: &str, subscription: &str, kind: SubType) -> Result<Client, String> {
        let full = format!("persistent://{topic}");
        Client::subscribe(&self.owner(topic), self.token.as_deref(), &full, subscription, kind)
    }

    /// Receives a new consumer's whole backlog. The broker's precise count shows when it is complete.
    pub(crate) fn receive(&self, consumer: &mut Client) -> Vec<Position> {
        let (topic, subscription) = consumer.subscribed.as_ref().expect("a consumer");
        let topic = path(topic.trim_start_matches("persistent://"));
        let reply = self.call("GET", &format!("admin/v2/persistent/{topic}/stats?getPreciseBacklog=true"), None);
        let backlog = reply.json().unwrap()["subscriptions"][subscription]["msgBacklog"].as_u64();
        let backlog = backlog.unwrap_or_else(|| panic!("no subscription {subscription}: {reply:?}"));
        consumer.receive(usize::try_from(backlog).unwrap())
    }

    /// The hash range of a topic's bundle. The request assigns no bundle.
    pub(crate) fn bundle(&self, topic: &str) -> String {
        let reply = self.call("GET", &format!("lookup/v2/topic/persistent/{}/bundle", path(topic)), None);
        reply.body.trim_matches('"').to_owned()
    }

    /// Splits a topic's bundle without unloading it.
    pub(crate) fn split_bundle(&self, topic: &str) {
        let namespace = topic.rsplit_once('/').unwrap().0;
        self.call("PUT", &format!("admin/v2/namespaces/{namespace}/{}/split", self.bundle(topic)), None).ok().unwrap();
    }

    /// Connects a new consumer and returns the subscription's whole backlog.
    pub(crate) fn backlog(&self, topic: &str, subscription: &str) -> Vec<Position> {
        let mut consumer = self.consumer(topic, subscription, SubType::Exclusive).unwrap();
        let owed = self.receive(&mut consumer);
        consumer.close();
        owed
    }
}

/// `tenant/namespace/topic` as part of an admin path.
fn path(topic: &str) -> String {
    let mut parts = topic.splitn(3, '/');
    let (tenant, namespace, local) = (parts.next().unwrap(), parts.next().unwrap(), parts.next().unwrap());
    format!("{tenant}/{namespace}/{}", segment(local))
}

pub(crate) fn permit() -> Permit {
    Permit::for_mode(Mode::Apply).unwrap()
}

/// A cluster with the tenant `acme` and its namespace `keep`, which retains everything.
pub(crate) fn cluster(builder: Builder) -> Arc<PulsarRig> {
    let _ = rustls::crypto::ring::default_provider().install_default();
    // A broker trims its loaded topics periodically. That must not happen during the test.
    let rig = builder.setting("retentionCheckIntervalInSeconds", "3600").start().unwrap();
    rig.rest("PUT", "tenants/acme", Some(r#"{"allowedClusters":["rig"]}"#)).unwrap().ok().unwrap();
    rig.rest("PUT", "namespaces/acme/keep", None).unwrap().ok().unwrap();
    let forever = r#"{"retentionTimeInMinutes":-1,"retentionSizeInMB":-1}"#;
    rig.rest("POST", "namespaces/acme/keep/retention", Some(forever)).unwrap().ok().unwrap();
    Arc::new(rig)
}

impl Fixture {
    /// Creates a namespace without retention. The namespace `acme/keep` retains everything.
    pub(crate) fn new(rig: &Arc<PulsarRig>, namespace: &str) -> Fixture {
        Fixture::with_options(rig, namespace, None, BinaryOptions::default())
    }

    /// Like [`Self::new`], but authenticates as `role` and uses these options for the binary protocol.
    pub(crate) fn with_options(
        rig: &Arc<PulsarRig>,
        namespace: &str,
        role: Option<&str>,
        binary: BinaryOptions,
    ) -> Fixture {
        let runtime = Runtime::new().unwrap();
        let token = role.map(|role| rig.token(role).unwrap());
        let rest = AdminApi { web: rig.web(), token: role.map(|_| rig.token(SUPERUSER).unwrap()) };
        rest.call("PUT", &format!("admin/v2/namespaces/acme/{namespace}"), None);
        let binary = BinaryOptions { token: token.clone(), ..binary };
        let (inventory, subscriptions) = connect_actions(&runtime, rig, token, binary);
        Fixture { rig: rig.clone(), runtime, inventory, subscriptions, rest }
    }

    /// Uses the product's default limit on the duration of an attach.
    pub(crate) fn with_default_attach_limit(self) -> Fixture {
        let (inventory, subscriptions) = connect_actions_with(
            &self.runtime,
            &self.rig,
            None,
            BinaryOptions::default(),
            SubscriptionOptions::default(),
        );
        Fixture { inventory, subscriptions, ..self }
    }

    /// Creates an unloaded topic with 10 messages per ledger and a subscription that has read none. Returns the
    /// entries.
    pub(crate) fn create_topic(&self, topic: &str, subscription: &str, messages: usize) -> Vec<Position> {
        self.rest.call("PUT", &format!("admin/v2/persistent/{}", path(topic)), None);
        self.rest.subscribe(topic, subscription);
        let entries = self.produce(topic, messages);
        self.rest.unload(topic);
        entries
    }

    pub(crate) fn produce(&self, topic: &str, messages: usize) -> Vec<Position> {
        let mut producer = self.rest.producer(topic);
        (0..messages).map(|_| producer.send()).collect()
    }

    pub(crate) fn cursor(&self, topic: &str, subscription: &str) -> Option<CursorNode> {
        self.runtime.block_on(self.inventory.cursor(&name(topic), subscription)).unwrap()
    }

    /// Whether the topic's last ledger is open, which means that a broker has loaded the topic.
    pub(crate) fn is_loaded(&self, topic: &str) -> bool {
        let (_, last) = self.runtime.block_on(self.inventory.list(&name(topic))).unwrap().unwrap();
        last == LastLedger::Open
    }

    /// The ledgers that a topic lists.
    pub(crate) fn ledgers(&self, topic: &str) -> Vec<i64> {
        let (list, _) = self.runtime.block_on(self.inventory.list(&name(topic))).unwrap().unwrap();
        list.ledgers.iter().map(|ledger| ledger.id).collect()
    }

    /// The current state of a subscription.
    pub(crate) fn subscriber(&self, topic: &str, subscription: &str) -> Subscriber {
        let cursor = self.cursor(topic, subscription).unwrap().seen;
        let loaded = self.is_loaded(topic);
        Subscriber { topic: name(topic), subscription: subscription.to_owned(), cursor, loaded }
    }

    pub(crate) fn consume(
        &self,
        topic: &str,
        subscription: &str,
        up_to: Position,
    ) -> Result<Outcome<ActionResult>, TargetError> {
        self.consume_with_hook(topic, subscription, up_to, &Hook::none())
    }

    pub(crate) fn consume_with_hook(
        &self,
        topic: &str,
        subscription: &str,
        up_to: Position,
        hook: &Hook<'_>,
    ) -> Result<Outcome<ActionResult>, TargetError> {
        let job = Consume { subscriber: self.subscriber(topic, subscription), up_to, trim: Trim::Nothing };
        self.runtime.block_on(self.subscriptions.consume(&job, hook, &permit()))
    }
}

/// Connects an inventory and the subscription actions to the rig's first broker.
pub(crate) fn connect_actions(
    runtime: &Runtime,
    rig: &PulsarRig,
    token: Option<String>,
    binary: BinaryOptions,
) -> (Arc<PulsarInventory>, Arc<Subscriptions>) {
    // On a loaded machine an ordinary attach can exceed the default limit.
    connect_actions_with(
        runtime,
        rig,
        token,
        binary,
        SubscriptionOptions { prompt: LIMIT, ..SubscriptionOptions::default() },
    )
}

fn connect_actions_with(
    runtime: &Runtime,
    rig: &PulsarRig,
    token: Option<String>,
    binary: BinaryOptions,
    options: SubscriptionOptions,
) -> (Arc<PulsarInventory>, Arc<Subscriptions>) {
    let connection = Connection::parse(&format!("zk://{}", rig.zk())).unwrap();
    let pace = Arc::new(RateLimiter::new(0.0).unwrap());
    let zk = runtime.block_on(Zk::connect(connection, ZkOptions::default(), pace)).unwrap();
    let inventory = Arc::new(PulsarInventory::new(zk, Settings::default(), None));
    let urls = vec![rig.web()];
    let admin = AdminOptions { urls, token, rate: 0.0, ..AdminOptions::default() };
    let admin = Arc::new(Admin::new(admin).unwrap());
    let binary = Arc::new(Binary::new(binary).unwrap());
    let subscriptions = Subscriptions::new(admin, binary, inventory.clone(), options);
    (inventory, Arc::new(subscriptions))
}

pub(crate) fn name(topic: &str) -> TopicName {
    TopicName::of_subject(&format!("persistent://{topic}")).unwrap()
}

/// A step of an action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum At {
    Ask,
    Attach,
    Act,
    Detach,
}

type Call<'a> = Box<dyn FnOnce() + Send + 'a>;

/// Runs a callback before one step of an action, which waits for it.
pub(crate) struct Hook<'a> {
    call: Mutex<Option<(At, Call<'a>)>>,
    /// The steps that were taken.
    pub(crate) taken: Mutex<Vec<At>>,
}

impl<'a> Hook<'a> {
    pub(crate) fn none() -> Hook<'a> {
        Hook { call: Mutex::new(None), taken: Mutex::default() }
    }

    pub(crate) fn before(at: At, call: impl FnOnce() + Send + 'a) -> Hook<'a> {
        Hook { call: Mutex::new(Some((at, Box::new(call)))), taken: Mutex::default() }
    }

    pub(crate) fn reached(&self, at: At) -> bool {
        self.taken.lock().unwrap().contains(&at)
    }
}

impl Steps for Hook<'_> {
    fn before<'b>(&'b self, step: Step<'b>) -> BoxFuture<'b, Result<(), TargetError>> {
        let at = match step {
            Step::Ask => At::Ask,
            Step::Attach => At::Attach,
            Step::Acknowledge(..) | Step::Delete(_) | Step::PutBack(..) => At::Act,
            Step::Detach => At::Detach,
        };
        async move {
            self.taken.lock().unwrap().push(at);
            let call = self.call.lock().unwrap().take_if(|(when, _)| *when == at);
            if let Some((_, call)) = call {
                // The attachment's task must keep running, because it answers the broker's pings.
                tokio::task::block_in_place(call);
            }
            Ok(())
        }
        .boxed()
    }
}

pub(crate) fn expect_done(outcome: Result<Outcome<ActionResult>, TargetError>) -> ActionResult {
    match outcome {
        Ok(Outcome::Done(result)) => result,
        other => panic!("expected Done, found {other:?}"),
    }
}

pub(crate) fn expect_online(outcome: Result<Outcome<ActionResult>, TargetError>) -> Online {
    match outcome {
        Ok(Outcome::Online(online)) => online,
        other => panic!("expected Online, found {other:?}"),
    }
}

pub(crate) fn expect_skipped(outcome: Result<Outcome<ActionResult>, TargetError>) -> Skip {
    match outcome {
        Ok(Outcome::Skipped(skip)) => skip,
        other => panic!("expected Skipped, found {other:?}"),
    }
}
