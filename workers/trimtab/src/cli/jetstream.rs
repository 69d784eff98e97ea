//! Wiring of JetStream as a target: one connection for each account, and one more for each act.

use std::sync::Arc;

use anyhow::Context as _;
use futures::future::FutureExt;
use trimtab_bus::Connection;
use trimtab_events::secret::SecretUrl;
use trimtab_targets::jetstream::{Account, AgesOut, Dial, JetStreamAct, JetStreamInventory, Times, Wire};
use trimtab_targets::{Inventory, Pace};

use super::Usage;
use super::runtime::{Live, instance, nats_login};
use crate::config::{FullConfig, JetStreamAccount};

/// Connects to all configured accounts.
pub(super) async fn live(config: &FullConfig) -> anyhow::Result<Live> {
    let url = config.jetstream.url.as_deref().ok_or_else(|| {
        Usage(
            "no servers are known: give --from nats://host:port or --context NAME, or set jetstream.url in the configuration".to_owned(),
        )
    })?;
    let pace = Arc::new(Pace::new(config.limits.metadata_rate).map_err(|e| Usage(e.to_string()))?);
    let nobody = [JetStreamAccount::default()];
    let configured = if config.jetstream.accounts.is_empty() { &nobody } else { config.jetstream.accounts.as_slice() };
    let mut accounts = Vec::new();
    for account in configured {
        let mut settings = nats_login::target(config, url, account)?;
        settings.options.name = format!("trimtab-{}", instance());
        let shared = Connection::open_target(&settings).await?;
        let domain = settings.domain.clone();
        let mut brief = settings;
        (brief.options.brief, brief.tls_first) = (true, shared.is_tls_first());
        let dial: Dial = Arc::new(move || {
            let brief = brief.clone();
            async move { Connection::open_target(&brief).await.map(wire).map_err(|e| e.to_string()) }.boxed()
        });
        let opened = Account::open(wire(shared), dial, account.name.clone(), domain.as_deref()).await;
        accounts.push(opened.with_context(|| format!("reaching an account at {}", SecretUrl::new(url)))?);
    }
    let inventory = JetStreamInventory::new(accounts, pace.clone()).map_err(|e| Usage(e.to_string()))?;
    let (policy, target) = (config.policy()?.with_aliases(inventory.aliases()), config.target().to_owned());
    let ages_out: AgesOut = Arc::new(move |log| policy.age_to_read(&target, log));
    let inventory = Arc::new(inventory.with_ages(ages_out));
    let times = Times { probe: config.jetstream.probe, ..Times::default() };
    let act = Arc::new(JetStreamAct::new(inventory.clone(), times));
    Ok(Live { inventory, act, pace, calls: Vec::new() })
}

fn wire(connection: Connection) -> Wire {
    let client = connection.client.clone();
    Wire { client, refusal: Arc::new(move |subject, since| connection.refusal(subject, since)) }
}
