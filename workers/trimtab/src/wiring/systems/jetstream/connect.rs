//! Connects to JetStream: one shared connection per account, and a short-lived one for each action.

use std::sync::Arc;

use anyhow::Context as _;
use futures::future::FutureExt;
use trimtab_bus::Connection;
use trimtab_events::secret::SecretUrl;
use trimtab_targets::Inventory;
use trimtab_targets::jetstream::{
    Account, ActionTimings, Connector, JetStreamAct, JetStreamInventory, MaxAgeLookup, NatsConnection,
};

use crate::config::{AccountSettings, ProcessConfig};
use crate::error::Usage;
use crate::wiring::{ConnectedTarget, instance_name, metadata, nats_login};

/// Connects to all configured accounts.
pub(super) async fn connect_accounts(config: &ProcessConfig) -> anyhow::Result<ConnectedTarget> {
    let url = config.jetstream.url.as_deref().ok_or_else(|| {
        Usage(
            "no JetStream server is configured; give --from nats://host:port or --context NAME, or set jetstream.url"
                .to_owned(),
        )
    })?;
    let limiter = metadata::rate_limiter(config)?;
    let default_account = [AccountSettings::default()];
    let configured =
        if config.jetstream.accounts.is_empty() { &default_account } else { config.jetstream.accounts.as_slice() };
    let mut accounts = Vec::new();
    for account in configured {
        let mut settings = nats_login::target(config, url, account)?;
        settings.options.name = format!("trimtab-{}", instance_name());
        let shared = Connection::open_target(&settings).await?;
        let domain = settings.domain.clone();
        let mut brief = settings;
        (brief.options.brief, brief.tls_first) = (true, shared.is_tls_first());
        let dial: Connector = Arc::new(move || {
            let brief = brief.clone();
            async move { Connection::open_target(&brief).await.map(into_wire).map_err(|e| e.to_string()) }.boxed()
        });
        let opened = Account::open(into_wire(shared), dial, account.name.clone(), domain.as_deref()).await;
        accounts.push(opened.with_context(|| format!("cannot open an account at {}", SecretUrl::new(url)))?);
    }
    let inventory = JetStreamInventory::new(accounts, limiter.clone()).map_err(|e| Usage(e.to_string()))?;
    let (policy, target) = (config.policy()?.with_aliases(inventory.aliases()), config.target().to_owned());
    let ages_out: MaxAgeLookup = Arc::new(move |log| policy.age_to_read(&target, log));
    let inventory = Arc::new(inventory.with_ages(ages_out));
    let times = ActionTimings { probe: config.jetstream.probe, ..ActionTimings::default() };
    let act = Arc::new(JetStreamAct::new(inventory.clone(), times));
    Ok(ConnectedTarget { inventory, act, limiter, calls: Vec::new() })
}

fn into_wire(connection: Connection) -> NatsConnection {
    let client = connection.client.clone();
    NatsConnection { client, refusal: Arc::new(move |subject, since| connection.refusal(subject, since)) }
}
