//! Builds a process's target, bus, store and audit log from the configuration.

mod audit_trail;
mod bookies;
mod metadata;
#[cfg(feature = "nats")]
mod nats;
#[cfg(feature = "nats")]
mod nats_login;
pub(crate) mod prompt;
pub(crate) mod recovery;
#[cfg(feature = "nats")]
pub(crate) mod spawn;
pub(crate) mod systems;
mod tls;

use std::sync::Arc;

use anyhow::Context as _;
use trimtab_bus::internal::RecordSink;
use trimtab_bus::{Bus, BusError, BusOptions, InProcess, SqliteStore, Store};
use trimtab_events::secret::SecretUrl;
use trimtab_runtime::clock::Clock;
use trimtab_runtime::journal::Journal;
use trimtab_runtime::timers;
use trimtab_scanner::triggers::ScopeCheck;

pub(crate) use self::audit_trail::user_name;
pub(crate) use self::bookies::{CONCURRENT_BOOKIES, connect_bookies};
pub(crate) use self::systems::ConnectedTarget;
pub(crate) use self::systems::bookkeeper::{ledger_inventory, ledger_options};
pub(crate) use self::systems::pulsar::admin::connect_admin;
pub(crate) use self::systems::pulsar::{connect_pulsar, pulsar_settings};
use self::systems::target_for;
use crate::config::ProcessConfig;

#[cfg(feature = "nats")]
pub(crate) use self::nats::definition_settings;

/// Connects to the configured target. `journal` receives the state of topics before a broker is asked about them.
pub(crate) async fn connect_target(
    config: &ProcessConfig,
    journal: Option<Arc<Journal>>,
) -> anyhow::Result<ConnectedTarget> {
    target_for(config).connect(config, journal).await
}

/// Validates scopes with the names of the configured target.
pub(crate) fn scope_check(config: &ProcessConfig) -> ScopeCheck {
    target_for(config).scope_check(config)
}

/// The permanent identity in a fingerprint of the configured target, if that system has one.
pub(crate) fn unique_identity(config: &ProcessConfig, fingerprint: &[String]) -> Option<String> {
    target_for(config).unique_identity(fingerprint)
}

/// Whether a connection failed because the NATS server's version is not supported.
pub(crate) fn is_server_too_old(error: &anyhow::Error) -> bool {
    error.downcast_ref::<BusError>().is_some_and(BusError::is_server_too_old)
}

/// The directory of the audit logs.
pub(crate) fn audit_directory(config: &ProcessConfig) -> anyhow::Result<std::path::PathBuf> {
    Ok(config.state_dir()?.join("audit"))
}

/// Opens the audit log `name` in the state directory.
pub(crate) fn open_audit_log(config: &ProcessConfig, name: &str, clock: Clock) -> anyhow::Result<Arc<Journal>> {
    let path = audit_directory(config)?.join(format!("{name}.jsonl"));
    Ok(Arc::new(Journal::open_with_segment_size(&path, clock, config.audit.segment_size)?))
}

/// The name of this process in the audit log: its host and process id.
pub(crate) fn instance_name() -> String {
    format!("{}-{}", host_name(), std::process::id())
}

/// The host name, or `host` if it is unknown.
pub(crate) fn host_name() -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    if host.trim().is_empty() { "host".to_owned() } else { host.trim().to_owned() }
}

/// A bus and a store, with the spawned server if they depend on one.
#[derive(Clone)]
pub(crate) struct Backends {
    pub(crate) bus: Arc<dyn Bus>,
    pub(crate) store: Arc<dyn Store>,
    records: Option<Arc<dyn RecordSink>>,
    #[cfg(feature = "nats")]
    pub(crate) nats: Option<Arc<trimtab_bus::JetStream>>,
    #[cfg(feature = "nats")]
    _server: Option<Arc<spawn::SpawnedServer>>,
}

impl Backends {
    /// For `recover` and `recovery`, which open the bus without `nats.create` and pass its value as `create`.
    pub(crate) async fn prepare_recovery(&self, role: trimtab_bus::Role, create: bool) -> anyhow::Result<()> {
        #[cfg(feature = "nats")]
        if let Some(nats) = &self.nats {
            let bucket = (role == trimtab_bus::Role::Finisher).then_some(trimtab_recovery_worker::BUCKET);
            trimtab_bus::internal::prepare_recovery(nats, role, bucket, create).await?;
        }
        #[cfg(not(feature = "nats"))]
        let _ = (role, create);
        Ok(())
    }

    /// The same store, with the queues of one target.
    pub(crate) fn for_target(&self, config: &ProcessConfig) -> Backends {
        #[cfg(feature = "nats")]
        if let Some(nats) = &self.nats {
            return Backends { bus: nats.for_target(config.target()), ..self.clone() };
        }
        Backends { bus: Arc::new(InProcess::new(bus_options(config))), ..self.clone() }
    }
}

/// The queue limits. A delivery is not a failed attempt: an event that waits for the end of a scan is redelivered
/// without an error. `max_deliver` is therefore high, and only dead-letters events that keep crashing a worker.
fn bus_options(config: &ProcessConfig) -> BusOptions {
    // The targets on a NATS bus share its streams, and each must be able to queue a whole scan.
    let others = config.other_targets().iter().map(|other| other.max_acts);
    let queue_events = others.fold(config.caps.max_acts, u64::saturating_add).saturating_add(10_000);
    let ack_wait = timers::scaled(BusOptions::default().ack_wait);
    BusOptions { ack_wait, max_deliver: 1_000, queue_events, ..BusOptions::default() }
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

fn open_local_store(config: &ProcessConfig, access: StoreAccess) -> anyhow::Result<SqliteStore> {
    let missing = |directory: std::path::PathBuf| matches!(directory.join(STORE_FILE).try_exists(), Ok(false));
    if access == StoreAccess::ReadOnly && config.state_dir().map_or(true, missing) {
        return Ok(SqliteStore::open_shared(":memory:")?);
    }
    let directory = config.state_dir()?;
    std::fs::create_dir_all(&directory)
        .with_context(|| format!("cannot create the state directory {}", directory.display()))?;
    let file = directory.join(STORE_FILE);
    Ok(if access == StoreAccess::Exclusive { SqliteStore::open(file) } else { SqliteStore::open_shared(file) }?)
}

/// Whether the store is a SQLite file that is known to have no worker process.
pub(crate) fn is_local_store_idle(config: &ProcessConfig) -> bool {
    let open = |directory: std::path::PathBuf| std::fs::File::open(directory.join(format!("{STORE_FILE}.lock"))).ok();
    config.nats.url.is_none()
        && config.state_dir().ok().and_then(open).is_some_and(|lock| lock.try_lock_shared().is_ok())
}

/// Creates the SQLite store if it is the configured one and does not exist.
pub(crate) fn create_local_store(config: &ProcessConfig) -> anyhow::Result<()> {
    if config.nats.url.is_none() && !config.state_dir()?.join(STORE_FILE).exists() {
        open_local_store(config, StoreAccess::Shared)?;
    }
    Ok(())
}

/// Where the configured store is, without credentials.
pub(crate) fn describe_store(config: &ProcessConfig) -> anyhow::Result<String> {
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
pub(crate) async fn open_backends(config: &ProcessConfig, instance: &str) -> anyhow::Result<Backends> {
    #[cfg(feature = "nats")]
    if let Some(url) = &config.nats.url {
        return nats::backends(config, url, instance, StoreAccess::Exclusive).await;
    }
    open_store_only(config, instance, StoreAccess::Exclusive).await
}

/// Opens the configured bus and store without creating or locking anything.
pub(crate) async fn open_for_reading(config: &ProcessConfig) -> anyhow::Result<Backends> {
    let (mut config, instance) = (config.clone(), instance_name());
    config.nats.create = false;
    #[cfg(feature = "nats")]
    if let Some(url) = &config.nats.url {
        return nats::backends(&config, url, &instance, StoreAccess::ReadOnly).await;
    }
    open_store_only(&config, &instance, StoreAccess::ReadOnly).await
}

/// Opens the configured store with an in-process bus. The streams on NATS, whose sizes depend on `max_acts`, are not
/// checked.
pub(crate) async fn open_store_only(
    config: &ProcessConfig,
    instance: &str,
    access: StoreAccess,
) -> anyhow::Result<Backends> {
    let Some(url) = &config.nats.url else {
        return Ok(Backends {
            bus: Arc::new(InProcess::new(bus_options(config))),
            store: Arc::new(open_local_store(config, access)?),
            records: None,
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
        let (_, url) = (instance, SecretUrl::new(&**url));
        anyhow::bail!(crate::error::Usage(format!(
            "cannot connect to {url}: this build has no NATS support; rebuild with the feature nats"
        )));
    }
}
