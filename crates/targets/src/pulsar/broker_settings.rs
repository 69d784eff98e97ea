//! A broker's runtime settings, compared with the configured ones.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde_json::{Value, json};
use trimtab_events::Retention;
use trimtab_events::internal::load::LoadPolicies;

use super::PulsarInventory;
use super::assemble::Settings;
use crate::address::{BOOKKEEPER_STORE_KEY, CONFIGURATION_STORE_KEYS, LOCAL_STORE_KEYS, StoreAddress};
use crate::stores::Stores;
use trimtab_target_api::Finding;

/// The answer to `brokers/configuration/runtime`. It contains credentials, so only a summary may be recorded.
pub(crate) struct BrokerSettings {
    pub(super) url: String,
    values: HashMap<String, String>,
    load_policies: LoadPolicies,
}

/// A setting in which a broker differs from the configuration.
pub(super) struct Difference {
    pub(super) message: String,
    next_step: String,
}

impl std::fmt::Display for Difference {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}; {}", self.message, self.next_step)
    }
}

/// The broker's name of each default, our name, and the value.
fn defaults(settings: &Settings) -> [(&'static str, &'static str, String); 7] {
    let cursors: BTreeSet<&str> = settings.system_cursors.iter().map(String::as_str).collect();
    let (lag, expiration) =
        (settings.default_offload_deletion_lag_ms, settings.default_subscription_expiration_minutes);
    [
        ("defaultRetentionTimeInMinutes", "default_retention_minutes", settings.default_retention.minutes.to_string()),
        ("defaultRetentionSizeInMB", "default_retention_mib", settings.default_retention.mib.to_string()),
        ("ttlDurationDefaultInSeconds", "default_ttl_s", settings.default_ttl_s.to_string()),
        ("managedLedgerOffloadDeletionLagMs", "default_offload_deletion_lag_ms", lag.to_string()),
        ("subscriptionExpirationTimeMinutes", "default_subscription_expiration_minutes", expiration.to_string()),
        ("replicatorPrefix", "replicator_prefix", settings.replicator_prefix.clone()),
        ("additionalSystemCursorNames", "system_cursors", Vec::from_iter(cursors).join(",")),
    ]
}

impl BrokerSettings {
    pub(super) fn new(url: String, values: HashMap<String, String>) -> BrokerSettings {
        BrokerSettings { url, load_policies: super::allow_list::of_broker(&values), values }
    }

    /// A setting, unless it is empty.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    /// `configured` with this broker's defaults. A setting that the broker does not have keeps Pulsar's default.
    pub(super) fn applied_to(&self, configured: &Settings) -> Settings {
        let stock = Settings::default();
        let number = |name, stock| self.get(name).and_then(|value| value.parse().ok()).unwrap_or(stock);
        let cursors = self.get("additionalSystemCursorNames").unwrap_or_default().trim_matches(['[', ']']).split(',');
        let cursors = cursors.map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned);
        Settings {
            default_retention: Retention {
                minutes: number("defaultRetentionTimeInMinutes", stock.default_retention.minutes),
                mib: number("defaultRetentionSizeInMB", stock.default_retention.mib),
            },
            default_ttl_s: number("ttlDurationDefaultInSeconds", stock.default_ttl_s),
            default_offload_deletion_lag_ms: number(
                "managedLedgerOffloadDeletionLagMs",
                stock.default_offload_deletion_lag_ms,
            ),
            default_subscription_expiration_minutes: number(
                "subscriptionExpirationTimeMinutes",
                stock.default_subscription_expiration_minutes,
            ),
            replicator_prefix: self.get("replicatorPrefix").map_or(stock.replicator_prefix, str::to_owned),
            // A further configured system cursor only keeps more.
            system_cursors: cursors.chain(configured.system_cursors.iter().cloned()).collect(),
            ..configured.clone()
        }
    }

    pub(super) fn load_policies(&self) -> LoadPolicies {
        self.load_policies.clone()
    }

    /// The settings that decisions depend on.
    pub(super) fn summary(&self) -> Value {
        let defaults = defaults(&Settings::default()).map(|(name, ..)| name);
        let names =
            [&defaults[..], &LOCAL_STORE_KEYS, &CONFIGURATION_STORE_KEYS, &[BOOKKEEPER_STORE_KEY, "clusterName"]];
        let settings: BTreeMap<_, _> =
            names.concat().into_iter().filter_map(|name| Some((name, self.get(name)?))).collect();
        json!({ "url": self.url, "settings": settings })
    }

    /// Differences in the defaults, the configuration store and the BookKeeper store.
    pub(super) fn differences(&self, inventory: &PulsarInventory) -> Vec<Difference> {
        let stores = inventory.stores();
        let mut all = self.other_defaults(inventory.settings());
        all.extend(self.other_store(
            &CONFIGURATION_STORE_KEYS,
            stores.separate_configuration(),
            stores,
            "configuration",
        ));
        if stores.separate_bookkeeper().is_some() || !self.has_ledgers_at(&inventory.settings().ledgers_root) {
            all.extend(self.other_store(&[BOOKKEEPER_STORE_KEY], stores.separate_bookkeeper(), stores, "bookkeeper"));
        }
        all
    }

    /// Whether the broker's BookKeeper address names this path of its local store.
    fn has_ledgers_at(&self, path: &str) -> bool {
        let local = self.first_of(&LOCAL_STORE_KEYS).and_then(|(_, value)| StoreAddress::parse(value).ok());
        let bookkeeper = self.get(BOOKKEEPER_STORE_KEY).and_then(|value| StoreAddress::parse_bookkeeper(value).ok());
        local.zip(bookkeeper).is_some_and(|(local, (store, root))| local.is_same_node(path, &store, &root))
    }

    pub(super) fn other_defaults(&self, configured: &Settings) -> Vec<Difference> {
        let pairs = defaults(&self.applied_to(configured)).into_iter().zip(defaults(configured));
        let describe = |((name, key, theirs), (_, _, ours))| Difference {
            message: format!("{name} is {theirs:?} on {}, but pulsar.{key} is {ours:?}", self.url),
            next_step: format!("correct pulsar.{key} or the --broker-conf file, or plan again with --ask-brokers"),
        };
        pairs.filter(|(theirs, ours)| theirs != ours).map(describe).collect()
    }

    /// Differences from the defaults of the broker that a scan through the admin API has read.
    pub(super) fn other_than_first(&self, first: &Settings) -> Vec<Difference> {
        let pairs = defaults(&self.applied_to(first)).into_iter().zip(defaults(first));
        let describe = |((name, _, theirs), (_, _, ours))| Difference {
            message: format!("{name} is {theirs:?} on {}, but {ours:?} on another broker", self.url),
            next_step: "retry when all brokers have the same settings".to_owned(),
        };
        pairs.filter(|(theirs, ours)| theirs != ours).map(describe).collect()
    }

    /// A local store of another kind or with another chroot. Host names may differ.
    pub(super) fn other_local_store(&self, stores: &Stores) -> Option<Difference> {
        let ((name, theirs), ours) = (self.first_of(&LOCAL_STORE_KEYS)?, stores.local().servers());
        let both = StoreAddress::parse(theirs).ok().zip(StoreAddress::parse(ours).ok());
        both.is_none_or(|(theirs, ours)| theirs.chroot() != ours.chroot()).then(|| Difference {
            message: format!("{name} is {theirs:?} on {}, but trimtab reads zk://{ours}", self.url),
            next_step: "give the broker's store with --from".to_owned(),
        })
    }

    /// A store that is separate on one side only, or has another chroot. `separate` is our address of it.
    fn other_store(&self, names: &[&str], separate: Option<&str>, stores: &Stores, flag: &str) -> Option<Difference> {
        let ours = StoreAddress::parse(separate.unwrap_or(stores.local().servers())).ok()?;
        let local = self.first_of(&LOCAL_STORE_KEYS).and_then(|(_, value)| StoreAddress::parse(value).ok());
        let (name, value) = self.first_of(names).unwrap_or((names[0], ""));
        let theirs = match (name, value) {
            (_, "") if separate.is_none() => return None,
            (_, "") => local.clone(),
            (BOOKKEEPER_STORE_KEY, _) => StoreAddress::parse_bookkeeper(value).ok().map(|(store, _)| store),
            _ => StoreAddress::parse(value).ok(),
        };
        let agrees = theirs.is_some_and(|theirs| {
            let is_separate = !local.is_some_and(|local| local.is_same_store(&theirs));
            theirs.is_same_store(&ours) || (is_separate == separate.is_some() && theirs.chroot() == ours.chroot())
        });
        (!agrees).then(|| Difference {
            message: format!("{name} is {value:?} on {}, but trimtab reads {ours}", self.url),
            next_step: format!("set --{flag}-metadata or pulsar.{flag}_metadata as on the broker"),
        })
    }

    fn first_of<'n>(&self, names: &[&'n str]) -> Option<(&'n str, &str)> {
        names.iter().find_map(|name| Some((*name, self.get(name)?)))
    }
}

/// The differences as findings of `doctor`.
pub(super) fn differences(url: &str, values: &HashMap<String, String>, inventory: &PulsarInventory) -> Vec<Finding> {
    let broker = BrokerSettings::new(url.to_owned(), values.clone());
    let all = broker.other_local_store(inventory.stores()).into_iter().chain(broker.differences(inventory));
    all.map(|one| Finding::bad(format!("settings of {url}"), one.message, one.next_step)).collect()
}
