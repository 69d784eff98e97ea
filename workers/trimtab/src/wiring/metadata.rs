//! Connects to metadata stores.

use std::path::Path;
use std::sync::Arc;

use trimtab_events::internal::input::Input;
use trimtab_runtime::timers;
use trimtab_targets::address::StoreAddress;
use trimtab_targets::stores::Stores;
use trimtab_targets::{Connection, RateLimiter, Tls, Zk, ZkOptions};

use crate::config::{ProcessConfig, ZkAccess, secret};
use crate::error::Usage;

/// The rate limiter that all stores of a target share.
pub(super) fn rate_limiter(config: &ProcessConfig) -> anyhow::Result<Arc<RateLimiter>> {
    Ok(Arc::new(RateLimiter::new(config.limits.metadata_rate).map_err(|e| Usage(e.to_string()))?))
}

/// Fails if the cluster is read through its brokers. `why` says what needs more than they show.
pub(super) fn require_store(config: &ProcessConfig, why: &str) -> Result<(), Usage> {
    if !config.pulsar.reads_admin_api() {
        return Ok(());
    }
    Err(Usage(format!("{why}, which a broker's admin API does not show; give ZooKeeper with --from zk://HOST:PORT")))
}

/// Connects to the stores of the Pulsar cluster.
pub(super) async fn stores(config: &ProcessConfig, limiter: &Arc<RateLimiter>) -> anyhow::Result<Stores> {
    let (local, access) = (config.pulsar.metadata.as_deref(), config.pulsar.zk());
    let mut stores = Stores::new(connect(config, local, access, "pulsar", limiter.clone()).await?);
    let local = StoreAddress::parse(stores.local().servers())?;
    let separate = |address: Option<StoreAddress>| address.filter(|address| !address.is_same_store(&local));
    let open = |address: StoreAddress| async move {
        connect(config, Some(&address.to_string()), access, "pulsar", limiter.clone()).await
    };
    let configuration = config.pulsar.configuration_metadata.as_deref().map(StoreAddress::parse).transpose();
    if let Some(address) = separate(configuration.map_err(|e| Usage(e.to_string()))?) {
        stores = stores.with_configuration(open(address).await?);
    }
    let (bookkeeper, root) = bookkeeper_location(config)?;
    if let Some(address) = separate(bookkeeper) {
        stores = stores.with_bookkeeper(open(address).await?, &root);
    }
    Ok(stores)
}

/// The BookKeeper store, if one is configured, and the root of the ledgers.
pub(super) fn bookkeeper_location(config: &ProcessConfig) -> Result<(Option<StoreAddress>, String), Usage> {
    let address = config.pulsar.bookkeeper_metadata.as_ref().filter(|_| !config.pulsar.reads_admin_api());
    let Some(text) = address else { return Ok((None, config.pulsar.ledgers_root.clone())) };
    let (address, root) = StoreAddress::parse_bookkeeper(text).map_err(|e| Usage(e.to_string()))?;
    Ok((Some(address), root))
}

/// Connects to a system's single ZooKeeper, with a new rate limiter.
pub(super) async fn connect_single(
    config: &ProcessConfig,
    address: Option<&str>,
    access: ZkAccess<'_>,
    system: &str,
) -> anyhow::Result<(Zk, Arc<RateLimiter>)> {
    let limiter = rate_limiter(config)?;
    Ok((connect(config, address, access, system, limiter.clone()).await?, limiter))
}

async fn connect(
    config: &ProcessConfig,
    address: Option<&str>,
    access: ZkAccess<'_>,
    system: &str,
    limiter: Arc<RateLimiter>,
) -> anyhow::Result<Zk> {
    let address = address.ok_or_else(|| {
        let example = if system == "pulsar" { "zk://host:port or http://host:port" } else { "hedwig+zk://host:port" };
        Usage(format!("no metadata address is configured; give --from {example}, or set {system}.metadata"))
    })?;
    let mut connection = Connection::parse(address).map_err(|e| Usage(e.to_string()))?;
    apply_credentials(&mut connection, access)?;
    let session_timeout = timers::scaled(ZkOptions::default().session_timeout);
    let options = ZkOptions {
        sessions: config.limits.sessions,
        window: config.limits.window,
        session_timeout,
        ..ZkOptions::default()
    };
    Ok(Zk::connect(connection, options, limiter).await?)
}

fn apply_credentials(connection: &mut Connection, access: ZkAccess<'_>) -> anyhow::Result<()> {
    let pair = |file: &Path| {
        let text = secret(file)?;
        let pair = text.split_once(':').map(|(user, password)| (user.to_owned(), password.to_owned()));
        pair.ok_or_else(|| anyhow::Error::new(Usage(format!("{} does not contain user:password", file.display()))))
    };
    let digest = access.digest.map(pair).transpose()?;
    connection.digest = digest.map(|(user, password)| format!("{user}:{password}"));
    connection.sasl = access.sasl.map(pair).transpose()?;
    let pem = |file| Input::Pem.read_text(file).map_err(|e| Usage(e.to_string()));
    let identity = match (access.cert, access.key) {
        (Some(cert), Some(key)) => Some((pem(cert)?, pem(key)?)),
        (None, None) => None,
        _ => anyhow::bail!(Usage("zk_cert_file and zk_key_file go together; set both or neither".to_owned())),
    };
    connection.tls = match (access.ca, identity) {
        (Some(ca), identity) => Some(Tls { ca: pem(ca)?, identity }),
        (None, None) => None,
        (None, Some(_)) => anyhow::bail!(Usage(
            "zk_cert_file needs zk_ca_file; set it to the certificate authority that signed ZooKeeper's certificate"
                .to_owned()
        )),
    };
    Ok(())
}
