//! Opens the bus and the store on NATS.

use std::sync::Arc;

use trimtab_bus::internal::NatsRecords;
use trimtab_bus::{InProcess, JetStream, NatsSettings};

use super::spawn::{SpawnedServer, running_url};
use super::{Backends, StoreAccess, bus_options, nats_login};
use crate::config::ProcessConfig;

/// The address to connect to, and the server if this process had to start one.
async fn resolve_server(
    config: &ProcessConfig,
    url: &str,
    access: StoreAccess,
) -> anyhow::Result<(String, Option<SpawnedServer>)> {
    if url != "spawn" {
        return Ok((url.to_owned(), None));
    }
    let directory = config.state_dir()?.join("nats");
    if access != StoreAccess::Exclusive
        && let Some(url) = running_url(&directory)
    {
        return Ok((url, None));
    }
    let server = SpawnedServer::start(&directory).await?;
    Ok((server.url().to_owned(), Some(server)))
}

pub(super) async fn store_only(
    config: &ProcessConfig,
    url: &str,
    instance: &str,
    access: StoreAccess,
) -> anyhow::Result<Backends> {
    let (url, server) = resolve_server(config, url, access).await?;
    let (records, store) = NatsRecords::connect_with_store(&settings(config, &url, instance)?).await?;
    Ok(Backends {
        bus: Arc::new(InProcess::new(bus_options(config))),
        store: Arc::new(store),
        records: Some(Arc::new(records)),
        nats: None,
        _server: server.map(Arc::new),
    })
}

pub(super) async fn backends(
    config: &ProcessConfig,
    url: &str,
    instance: &str,
    access: StoreAccess,
) -> anyhow::Result<Backends> {
    let (url, server) = resolve_server(config, url, access).await?;
    let nats = Arc::new(JetStream::connect_with(settings(config, &url, instance)?).await?);
    Ok(Backends {
        bus: nats.clone(),
        store: Arc::new(nats.store()),
        records: Some(Arc::new(NatsRecords::of(&nats))),
        nats: Some(nats),
        _server: server.map(Arc::new),
    })
}

/// The settings that define the streams, without those of a connection.
pub(crate) fn definition_settings(config: &ProcessConfig) -> NatsSettings {
    with_streams(NatsSettings::default(), config)
}

fn settings(config: &ProcessConfig, url: &str, instance: &str) -> anyhow::Result<NatsSettings> {
    let mut settings =
        if config.has_shared_store() { nats_login::bus(config, url) } else { nats_login::spawned_bus(config, url) }?;
    settings.options.name = format!("trimtab-{instance}");
    Ok(with_streams(settings, config))
}

fn with_streams(mut settings: NatsSettings, config: &ProcessConfig) -> NatsSettings {
    match &config.named {
        Some(named) => {
            settings.targets = named.others.iter().map(|other| other.name.clone()).collect();
            settings.targets.push(config.target().to_owned());
            settings.targets.sort();
        }
        None => settings.default_target = Some(config.target().to_owned()),
    }
    let (limits, NatsSettings { options, sizes, .. }) = (config.bus_limits(), &mut settings);
    options.replicas = config.nats.replicas;
    options.create = config.nats.create;
    options.bus = bus_options(config);
    options.bus.queue_bytes = limits.sizes.queue.unwrap_or(options.bus.queue_bytes);
    options.bus.max_outstanding = options.bus.max_outstanding.min(limits.max_ack_pending.unwrap_or(u64::MAX));
    sizes.max_scan_requests = limits.max_ack_pending;
    sizes.results = limits.sizes.results.unwrap_or(sizes.results);
    sizes.dead_letters = limits.sizes.dead_letters.unwrap_or(sizes.dead_letters);
    sizes.bucket = limits.sizes.bucket.unwrap_or(sizes.bucket);
    settings
}
