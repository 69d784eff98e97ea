//! Wiring: from a configuration to a target, a bus, a store and a record.

mod brokers;
mod ledgers;
mod metadata;
#[cfg(feature = "nats")]
mod nats;
#[cfg(feature = "nats")]
pub(super) mod nats_login;

use std::collections::HashMap;
use std::sync::Arc;

use anyhow::Context as _;
use futures::future::{BoxFuture, FutureExt};
use tracing::warn;
use trimtab_bus::{Bus, BusOptions, InProcess, SqliteStore, Store};
use trimtab_events::LedgerCandidate;
use trimtab_events::secret::SecretUrl;
use trimtab_targets::hedwig::{self, HedwigAct, HedwigInventory, HubOptions, Hubs, Trust};
use trimtab_targets::pulsar::{
    ActOptions, Admin, AskBrokers, Binary, PulsarAct, PulsarInventory, ToldCursor, TopicName, TopicPolicies,
};
use trimtab_targets::{Act, Class, Inventory, Pace, TargetError};

pub(crate) use self::ledgers::{ledger_inventory, ledger_options};
pub(crate) use self::metadata::settings;
#[cfg(feature = "nats")]
pub(crate) use self::nats::definition_settings;
use super::Usage;
use crate::config::{FullConfig, System};
use trimtab_runtime::clock::Clock;
use trimtab_runtime::journal::{Entry, Journal, RecordKind};
use trimtab_runtime::timers;
use trimtab_scanner::triggers::ScopeCheck;
use trimtab_state::quota::{Limited, Paced};

/// A live target, whatever system it is.
pub(crate) struct Live {
    pub(crate) inventory: Arc<dyn Inventory>,
    pub(crate) act: Arc<dyn Act>,
    /// Of metadata operations.
    pub(crate) pace: Arc<Pace>,
    /// Of calls to brokers or hubs, by what they are.
    pub(crate) calls: Vec<(&'static str, Arc<dyn Limited>)>,
}

/// Connects to the configured target. `journal` is where evidence goes before brokers are asked for anything.
pub(crate) async fn live(config: &FullConfig, journal: Option<Arc<Journal>>) -> anyhow::Result<Live> {
    match config.system {
        System::Pulsar => {
            let Pulsar { inventory, admin, binary, pace } = pulsar(config, journal).await?;
            let options = ActOptions { settle: config.limits.settle, ..ActOptions::default() };
            let calls: Vec<(_, Arc<dyn Limited>)> = vec![("calls", admin.calls().clone())];
            let act = Arc::new(PulsarAct::new(admin, binary, inventory.clone(), options));
            Ok(Live { inventory, act, pace, calls })
        }
        System::Hedwig => hedwig_region(config).await,
        System::Bookkeeper => ledgers::live(config).await,
        #[cfg(feature = "nats")]
        System::JetStream => super::jetstream::live(config).await,
        #[cfg(not(feature = "nats"))]
        System::JetStream => {
            anyhow::bail!(Usage("this build cannot reach NATS; build it with the feature nats".to_owned()))
        }
    }
}

/// Validates scopes with the names of the configured target.
pub(crate) fn scope_check(config: &FullConfig) -> ScopeCheck {
    match config.system {
        System::Hedwig => {
            let settings = hedwig_settings(config);
            Arc::new(move |scope| hedwig::check_scope(scope, &settings))
        }
        #[cfg(feature = "nats")]
        System::JetStream => Arc::new(trimtab_targets::jetstream::check_scope),
        _ => Arc::new(trimtab_targets::pulsar::check_scope),
    }
}

/// The permanent identity in a fingerprint. JetStream has none: its actions and undos compare creation times instead.
pub(crate) fn unique_identity(config: &FullConfig, fingerprint: &[String]) -> Option<String> {
    fingerprint.first().filter(|_| config.system != System::JetStream).cloned()
}

/// Connects to the configured region of Hedwig.
async fn hedwig_region(config: &FullConfig) -> anyhow::Result<Live> {
    let region = &config.hedwig;
    let (zk, pace) = metadata::reader(config, region.metadata.as_deref(), region.zk(), "hedwig").await?;
    let inventory = Arc::new(HedwigInventory::new(zk, hedwig_settings(config)));
    let tls = match (&region.ca_file, region.trust_anyone) {
        (Some(_), true) => anyhow::bail!(Usage("hedwig.ca_file and hedwig.trust_anyone exclude each other".to_owned())),
        (Some(file), false) => {
            Some(Trust::Certificates(std::fs::read(file).with_context(|| format!("reading {}", file.display()))?))
        }
        (None, true) => Some(Trust::Anything),
        (None, false) => None,
    };
    let hubs = Hubs::new(HubOptions { addresses: region.addresses.clone(), tls, ..HubOptions::default() })?;
    let options = hedwig::ActOptions {
        settle: region.settle,
        attach_rate: region.attach_rate,
        shown_within: config.limits.settle,
        ..hedwig::ActOptions::default()
    };
    let limit = options.acquire_rate;
    let act = Arc::new(HedwigAct::new(hubs, inventory.clone(), options)?);
    let (attaches, acquires) = act.limits();
    let acquires = Arc::new(Paced { pace: acquires.clone(), limit });
    let calls: Vec<(_, Arc<dyn Limited>)> = vec![("attaches", attaches.clone()), ("acquires", acquires)];
    Ok(Live { inventory, act, pace, calls })
}

/// Where the region is, and what its hubs are set to.
pub(crate) fn hedwig_settings(config: &FullConfig) -> hedwig::Settings {
    let region = &config.hedwig;
    hedwig::Settings {
        prefix: region.prefix.clone(),
        region: region.region.clone(),
        consume_interval: region.consume_interval,
        gone_regions: region.gone_regions.iter().cloned().collect(),
    }
}

/// A Pulsar cluster.
pub(crate) struct Pulsar {
    pub(crate) inventory: Arc<PulsarInventory>,
    admin: Arc<Admin>,
    binary: Arc<Binary>,
    pace: Arc<Pace>,
}

/// Connects to the configured Pulsar cluster.
pub(crate) async fn pulsar(config: &FullConfig, journal: Option<Arc<Journal>>) -> anyhow::Result<Pulsar> {
    let pace = metadata::rate_limiter(config)?;
    let stores = metadata::stores(config, &pace).await?;
    let (admin, binary) = brokers::clients(config)?;
    let ask = match (config.pulsar.ask_brokers, journal) {
        (true, Some(journal)) => Some(Arc::new(Asking { admin: admin.clone(), journal }) as Arc<dyn AskBrokers>),
        (true, None) => anyhow::bail!(Usage("--ask-brokers needs a record to keep the evidence in".to_owned())),
        (false, _) => None,
    };
    let mut inventory = PulsarInventory::with_stores(stores, settings(config)?, ask);
    if config.pulsar.ask_brokers {
        match inventory.adopt_broker_settings(&admin).await {
            Ok(differences) => {
                differences.iter().for_each(|difference| warn!("{difference}; using the broker's value"))
            }
            Err(error) => warn!(%error, "cannot read the broker's defaults; using the configured ones"),
        }
    }
    let inventory = Arc::new(inventory);
    Ok(Pulsar { inventory, admin, binary, pace })
}

/// Asks brokers for topic policies, and where subscriptions stand, after the evidence was recorded.
struct Asking {
    admin: Arc<Admin>,
    journal: Arc<Journal>,
}

impl AskBrokers for Asking {
    fn topic_policies<'a>(&'a self, name: &'a TopicName) -> BoxFuture<'a, Result<TopicPolicies, TargetError>> {
        self.admin.topic_policies(name).boxed()
    }

    fn standing<'a>(&'a self, name: &'a TopicName) -> BoxFuture<'a, Result<HashMap<String, ToldCursor>, TargetError>> {
        self.admin.standing(name).boxed()
    }

    fn record<'a>(&'a self, evidence: &'a [LedgerCandidate]) -> BoxFuture<'a, Result<(), TargetError>> {
        async move {
            let written = evidence.iter().map(|topic| {
                let body = serde_json::to_value(topic).unwrap_or_default();
                self.write(&topic.subject, body, "recording the evidence before asking a broker")
            });
            futures::future::try_join_all(written).await.map(|_| ())
        }
        .boxed()
    }

    fn admin(&self) -> Option<&Admin> {
        Some(&self.admin)
    }
}

impl Asking {
    async fn write(&self, subject: &str, body: serde_json::Value, what: &str) -> Result<(), TargetError> {
        let entry = Entry {
            kind: RecordKind::Evidence,
            id: String::new(),
            subject: subject.to_owned(),
            trace_id: String::new(),
            body,
        };
        let written = self.journal.write(entry).await;
        written.map(|_| ()).map_err(|e| TargetError::new(Class::Transient, what, e))
    }
}

/// The record of a role in the state folder.
pub(crate) fn journal(config: &FullConfig, name: &str, clock: Clock) -> anyhow::Result<Arc<Journal>> {
    let path = config.state_dir()?.join("audit").join(format!("{name}.jsonl"));
    Ok(Arc::new(Journal::open(&path, clock)?))
}

/// A name for this process in records: host and process id.
pub(crate) fn instance() -> String {
    format!("{}-{}", host(), std::process::id())
}

/// The host's name.
pub(crate) fn host() -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    if host.trim().is_empty() { "host".to_owned() } else { host.trim().to_owned() }
}

/// A bus and a store, and whatever keeps them going.
pub(crate) struct Wires {
    pub(crate) bus: Arc<dyn Bus>,
    pub(crate) store: Arc<dyn Store>,
    #[cfg(feature = "nats")]
    pub(crate) nats: Option<Arc<trimtab_bus::JetStream>>,
    #[cfg(feature = "nats")]
    _server: Option<super::spawn::Spawned>,
}

/// The queues' numbers. Deliveries are not tries: an event that has to wait for a scan's end is given back without fault, so the
/// bus gives up only what crashed its worker very often.
fn bus_options(config: &FullConfig) -> BusOptions {
    let most = config.caps.max_acts.saturating_add(10_000);
    let ack_wait = timers::scaled(BusOptions::default().ack_wait);
    BusOptions { ack_wait, max_deliver: 1_000, queue_events: most, ..BusOptions::default() }
}

/// How a command uses the state directory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StoreAccess {
    /// Takes the lock, as every command that scans or acts must.
    Exclusive,
    /// Changes protections, possibly while another process has the lock.
    Shared,
    /// Only reads, and does not create a missing SQLite store.
    ReadOnly,
}

pub(crate) const STORE_FILE: &str = "state.db";

fn open_local_store(config: &FullConfig, access: StoreAccess) -> anyhow::Result<SqliteStore> {
    let missing = |folder: std::path::PathBuf| matches!(folder.join(STORE_FILE).try_exists(), Ok(false));
    if access == StoreAccess::ReadOnly && config.state_dir().map_or(true, missing) {
        return Ok(SqliteStore::open_shared(":memory:")?);
    }
    let folder = config.state_dir()?;
    std::fs::create_dir_all(&folder).with_context(|| format!("making the state folder {}", folder.display()))?;
    let file = folder.join(STORE_FILE);
    Ok(if access == StoreAccess::Exclusive { SqliteStore::open(file) } else { SqliteStore::open_shared(file) }?)
}

/// Where the configured store is, without credentials.
pub(crate) fn describe_store(config: &FullConfig) -> anyhow::Result<String> {
    Ok(match config.nats.url.as_deref() {
        None => config.state_dir()?.join(STORE_FILE).display().to_string(),
        Some("spawn") => format!("NATS in {}", config.state_dir()?.join("nats").display()),
        Some(urls) => format!("NATS at {}", without_credentials(urls)),
    })
}

/// Removes `user:password@` from each URL of a comma-separated list.
pub(crate) fn without_credentials(urls: &str) -> String {
    SecretUrl::new(urls).without_credentials()
}

/// Opens the configured bus and store for exclusive use.
pub(crate) async fn wires(config: &FullConfig, instance: &str) -> anyhow::Result<Wires> {
    #[cfg(feature = "nats")]
    if let Some(url) = &config.nats.url {
        return nats::wires(config, url, instance).await;
    }
    store_only(config, instance, StoreAccess::Exclusive).await
}

/// Opens the configured store with an in-process bus. The streams on NATS, whose sizes depend on `max_acts`, are not checked.
pub(crate) async fn store_only(config: &FullConfig, instance: &str, access: StoreAccess) -> anyhow::Result<Wires> {
    let Some(url) = &config.nats.url else {
        return Ok(Wires {
            bus: Arc::new(InProcess::new(bus_options(config))),
            store: Arc::new(open_local_store(config, access)?),
            #[cfg(feature = "nats")]
            nats: None,
            #[cfg(feature = "nats")]
            _server: None,
        });
    };
    #[cfg(feature = "nats")]
    return nats::store_only(config, url, instance, access).await;
    #[cfg(not(feature = "nats"))]
    {
        let (_, url) = (instance, SecretUrl::new(url));
        anyhow::bail!(Usage(format!("this build cannot reach {url}; build it with the feature nats")));
    }
}
