//! A Hedwig region as a target.

use std::fmt::Write as _;
use std::path::Path;
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use tracing::warn;
use trimtab_events::internal::input::Input;
use trimtab_runtime::journal::Journal;
use trimtab_scanner::triggers::ScopeCheck;
use trimtab_state::caps::Caps;
use trimtab_state::quota::{Limited, Paced};
use trimtab_target_api::internal::response_timeout;
use trimtab_targets::hedwig::{self, HedwigAct, HedwigInventory, HedwigSnapshot, HubClient, HubOptions, Trust};
use trimtab_targets::snapshot::Contents;

use super::{ConnectedTarget, OpenSnapshot, Target};
use crate::config::{HedwigSettings, ProcessConfig};
use crate::error::Usage;
use crate::wiring::metadata;
use crate::wiring::prompt::{Prompter, check_readable, check_zk_address, quote_toml, write_optional_key};

impl Target for HedwigSettings {
    fn connect<'a>(
        &self,
        config: &'a ProcessConfig,
        _: Option<Arc<Journal>>,
    ) -> BoxFuture<'a, anyhow::Result<ConnectedTarget>> {
        connect_region(config).boxed()
    }

    fn scope_check(&self, config: &ProcessConfig) -> ScopeCheck {
        let settings = hedwig_settings(config);
        Arc::new(move |scope| hedwig::check_scope(scope, &settings))
    }

    fn is_in_snapshot(&self, contents: &Contents) -> bool {
        contents.hedwig_regions.contains(&self.region)
    }

    fn snapshot_conflict(&self, contents: &Contents) -> Option<String> {
        let prefix = &self.prefix;
        contents.hedwig_regions.is_empty().then(|| format!("no Hedwig region below hedwig.prefix {prefix:?}"))
    }

    fn open_snapshot(&self, config: &ProcessConfig, file: &Path, _: Option<i64>) -> anyhow::Result<OpenSnapshot> {
        let snapshot = HedwigSnapshot::open(file, hedwig_settings(config))?;
        let taken_ms = snapshot.header().taken_ms;
        Ok((Arc::new(snapshot), taken_ms))
    }

    fn write_config_section(
        &self,
        prompter: &mut Prompter<'_>,
        _: Option<&Path>,
        out: &mut String,
    ) -> anyhow::Result<()> {
        let metadata = prompter.ask("Metadata address (zk://host:port,host:port)?", "zk://127.0.0.1:2181", |text| {
            let text = text.strip_prefix("hedwig+").unwrap_or(text);
            check_zk_address(text).map(|()| text.to_owned())
        })?;
        let prefix = prompter.ask("The hubs' zk_prefix?", "/hedwig", |text| Ok(text.to_owned()))?;
        let region = prompter.ask("The hubs' region?", "standalone", |text| Ok(text.to_owned()))?;
        let digest =
            prompter.ask_path("File with user:password for ZooKeeper digest authentication?", check_readable)?;
        writeln!(out, "[hedwig]\n# The hubs' ZooKeeper. trimtab only reads it.\nmetadata = {}", quote_toml(&metadata))?;
        writeln!(out, "# Must equal the hubs' zk_prefix, region and consume_interval.")?;
        writeln!(out, "prefix = {}\nregion = {}\nconsume_interval = 50", quote_toml(&prefix), quote_toml(&region))?;
        write_optional_key(
            out,
            "zk_digest_file",
            digest.as_deref(),
            "`user:password` for ZooKeeper",
            "/etc/trimtab/zk",
        )?;
        writeln!(out, "# Replacements for announced hub addresses that are unreachable from this host.")?;
        writeln!(out, "# addresses = {{ \"10.0.0.7\" = \"hub-7.example\" }}\n")?;
        Ok(())
    }
}

async fn connect_region(config: &ProcessConfig) -> anyhow::Result<ConnectedTarget> {
    if config.caps.max_bytes != Caps::default().max_bytes {
        warn!(
            "caps.max_bytes (--max-bytes) does not limit target {}, because Hedwig's metadata has no ledger sizes; use \
             caps.max_acts (--max-acts)",
            config.target()
        );
    }
    let region = &config.hedwig;
    let (zk, limiter) = metadata::connect_single(config, region.metadata.as_deref(), region.zk(), "hedwig").await?;
    let inventory = Arc::new(HedwigInventory::new(zk, hedwig_settings(config)));
    let tls = match (&region.ca_file, region.trust_anyone) {
        (Some(_), true) => {
            anyhow::bail!(Usage("hedwig.ca_file and hedwig.trust_anyone are both set; remove one".to_owned()))
        }
        (Some(file), false) => Some(Trust::Certificates(Input::Pem.read(file)?)),
        (None, true) => Some(Trust::Anything),
        (None, false) => None,
    };
    let (hub_options, options) = client_options(config);
    let hubs = HubClient::new(HubOptions { tls, ..hub_options })?;
    let limit = options.acquire_rate;
    let act = Arc::new(HedwigAct::new(hubs, inventory.clone(), options)?);
    let (attaches, acquires) = act.limits();
    let acquires = Arc::new(Paced { pace: acquires.clone(), limit });
    let calls: Vec<(_, Arc<dyn Limited>)> = vec![("attaches", attaches.clone()), ("acquires", acquires)];
    Ok(ConnectedTarget { inventory, act, limiter, calls })
}

fn client_options(config: &ProcessConfig) -> (HubOptions, hedwig::ActOptions) {
    let (region, hubs, actions) = (&config.hedwig, HubOptions::default(), hedwig::ActOptions::default());
    let first_delivery = response_timeout(region.first_delivery);
    // A longer wait must not use up the attachment's time for revalidation.
    let hold = hubs.hold + first_delivery.saturating_sub(actions.first_delivery);
    let actions = hedwig::ActOptions {
        settle: region.settle,
        first_delivery,
        attach_rate: region.attach_rate,
        shown_within: config.limits.settle,
        ..actions
    };
    (HubOptions { addresses: region.addresses.clone(), hold, ..hubs }, actions)
}

/// The region's location in ZooKeeper and the settings of its hubs.
fn hedwig_settings(config: &ProcessConfig) -> hedwig::Settings {
    let region = &config.hedwig;
    hedwig::Settings {
        prefix: region.prefix.clone(),
        region: region.region.clone(),
        consume_interval: region.consume_interval,
        gone_regions: region.gone_regions.iter().cloned().collect(),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn first_delivery_sets_the_wait_and_extends_the_attachment() {
        for (section, seconds) in [("", [5, 10]), ("first_delivery = '20s'", [20, 25])] {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, format!("[hedwig]\n{section}")).unwrap();
            let (hubs, actions) = client_options(&ProcessConfig::load(Some(file.path())).unwrap());
            assert_eq!([actions.first_delivery, hubs.hold], seconds.map(Duration::from_secs).map(response_timeout));
        }
    }
}
