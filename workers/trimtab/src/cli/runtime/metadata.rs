//! Connects to metadata stores.

use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use trimtab_events::Retention;
use trimtab_targets::address::StoreAddress;
use trimtab_targets::pulsar::{Settings, topic_policies_file};
use trimtab_targets::stores::Stores;
use trimtab_targets::{Connection, Pace, Tls, Zk, ZkOptions};

use crate::cli::Usage;
use crate::config::{FullConfig, ZkAccess, secret};
use trimtab_runtime::timers;

/// The rate limiter that all stores of a target share.
pub(super) fn rate_limiter(config: &FullConfig) -> anyhow::Result<Arc<Pace>> {
    Ok(Arc::new(Pace::new(config.limits.metadata_rate).map_err(|e| Usage(e.to_string()))?))
}

/// Connects to the stores of the Pulsar cluster.
pub(super) async fn stores(config: &FullConfig, pace: &Arc<Pace>) -> anyhow::Result<Stores> {
    let (local, access) = (config.pulsar.metadata.as_deref(), config.pulsar.zk());
    let mut stores = Stores::new(connect(config, local, access, "pulsar", pace.clone()).await?);
    let local = StoreAddress::parse(stores.local().servers())?;
    let separate = |address: Option<StoreAddress>| address.filter(|address| !address.is_same_store(&local));
    let open = |address: StoreAddress| async move {
        connect(config, Some(&address.to_string()), access, "pulsar", pace.clone()).await
    };
    let configuration = config.configuration_metadata.as_deref().map(StoreAddress::parse).transpose();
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
pub(super) fn bookkeeper_location(config: &FullConfig) -> Result<(Option<StoreAddress>, String), Usage> {
    let Some(text) = &config.bookkeeper_metadata else { return Ok((None, config.pulsar.ledgers_root.clone())) };
    let (address, root) = StoreAddress::parse_bookkeeper(text).map_err(|e| Usage(e.to_string()))?;
    Ok((Some(address), root))
}

/// A reader of a system's ZooKeeper, with its part of the limit.
pub(super) async fn reader(
    config: &FullConfig,
    address: Option<&str>,
    access: ZkAccess<'_>,
    system: &str,
) -> anyhow::Result<(Zk, Arc<Pace>)> {
    let pace = rate_limiter(config)?;
    Ok((connect(config, address, access, system, pace.clone()).await?, pace))
}

pub(super) async fn connect(
    config: &FullConfig,
    address: Option<&str>,
    access: ZkAccess<'_>,
    system: &str,
    pace: Arc<Pace>,
) -> anyhow::Result<Zk> {
    let address = address.ok_or_else(|| {
        let scheme = if system == "pulsar" { "zk" } else { "hedwig+zk" };
        Usage(format!(
            "no metadata address is known: give --from {scheme}://host:port, or set {system}.metadata in the configuration"
        ))
    })?;
    let mut connection = Connection::parse(address).map_err(|e| Usage(e.to_string()))?;
    secure(&mut connection, access)?;
    let session_timeout = timers::scaled(ZkOptions::default().session_timeout);
    let options = ZkOptions {
        sessions: config.limits.sessions,
        window: config.limits.window,
        session_timeout,
        ..ZkOptions::default()
    };
    Ok(Zk::connect(connection, options, pace).await?)
}

fn secure(connection: &mut Connection, access: ZkAccess<'_>) -> anyhow::Result<()> {
    let pair = |file: &Path| {
        let text = secret(file)?;
        let pair = text.split_once(':').map(|(user, password)| (user.to_owned(), password.to_owned()));
        pair.ok_or_else(|| anyhow::Error::new(Usage(format!("{} does not hold user:password", file.display()))))
    };
    let digest = access.digest.map(pair).transpose()?;
    connection.digest = digest.map(|(user, password)| format!("{user}:{password}"));
    connection.sasl = access.sasl.map(pair).transpose()?;
    let identity = match (access.cert, access.key) {
        (Some(cert), Some(key)) => Some((secret(cert)?, secret(key)?)),
        (None, None) => None,
        _ => anyhow::bail!(Usage("zk_cert_file and zk_key_file go together".to_owned())),
    };
    connection.tls = match (access.ca, identity) {
        (Some(ca), identity) => Some(Tls { ca: secret(ca)?, identity }),
        (None, None) => None,
        (None, Some(_)) => anyhow::bail!(Usage(
            "zk_cert_file needs zk_ca_file: the certificate authority that ZooKeeper's own certificate is signed by"
                .to_owned()
        )),
    };
    Ok(())
}

/// What only a broker's configuration says, as configured.
pub(crate) fn settings(config: &FullConfig) -> anyhow::Result<Settings> {
    let pulsar = &config.pulsar;
    let topic_policies = match &pulsar.topic_policies_file {
        Some(file) => {
            let text = std::fs::read_to_string(file).with_context(|| format!("reading {}", file.display()))?;
            let known = topic_policies_file(&text).map_err(|why| Usage(format!("{}: {why}", file.display())))?;
            Some(Arc::new(known))
        }
        None => None,
    };
    Ok(Settings {
        default_retention: Retention { minutes: pulsar.default_retention_minutes, mib: pulsar.default_retention_mib },
        default_ttl_s: pulsar.default_ttl_s,
        default_offload_deletion_lag_ms: pulsar.default_offload_deletion_lag_ms,
        default_subscription_expiration_minutes: pulsar.default_subscription_expiration_minutes,
        replicator_prefix: pulsar.replicator_prefix.clone(),
        system_cursors: pulsar.system_cursors.clone(),
        ledgers_root: bookkeeper_location(config)?.1,
        topic_policies,
    })
}
