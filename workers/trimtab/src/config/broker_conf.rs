//! Takes defaults from Pulsar's `broker.conf`, including the two settings that PIP-219 proposes.

use std::collections::HashMap;
use std::path::Path;
use std::time::Duration;

use trimtab_target_api::TargetError;
use trimtab_targets::address::{BOOKKEEPER_STORE_KEY, CONFIGURATION_STORE_KEYS, LOCAL_STORE_KEYS, StoreAddress};

use super::{ConfigError, ProcessConfig, read_properties};
use crate::terminal::warn_once;

/// Each configuration key with the broker settings that supply it, in order of precedence.
const KEYS: [(&str, &[&str]); 12] = [
    ("every", &["fullScanTrimLedgerInterval"]),
    (
        "limits.metadata_rate",
        &["fullScanMaximumMetadataConcurrencyPerSecond", "fullScanMaximumZooKeeperRequestsPerSecond"],
    ),
    ("pulsar.metadata", &LOCAL_STORE_KEYS),
    ("pulsar.configuration_metadata", &CONFIGURATION_STORE_KEYS),
    ("pulsar.bookkeeper_metadata", &[BOOKKEEPER_STORE_KEY]),
    ("pulsar.default_retention_minutes", &["defaultRetentionTimeInMinutes"]),
    ("pulsar.default_retention_mib", &["defaultRetentionSizeInMB"]),
    ("pulsar.default_ttl_s", &["ttlDurationDefaultInSeconds"]),
    ("pulsar.default_subscription_expiration_minutes", &["subscriptionExpirationTimeMinutes"]),
    ("pulsar.default_offload_deletion_lag_ms", &["managedLedgerOffloadDeletionLagMs"]),
    ("pulsar.replicator_prefix", &["replicatorPrefix"]),
    ("pulsar.system_cursors", &["additionalSystemCursorNames"]),
];

#[derive(Debug, thiserror::Error)]
enum ValueError {
    #[error("{0:?} is an address, which this setting does not take")]
    Address(String),
    #[error("{0:?} is not a whole number; write it without a unit, quotes or a comment, such as 60")]
    NotANumber(String),
    #[error("{0:?} is negative; write a number of seconds, or 0")]
    Negative(String),
    #[error(transparent)]
    Store(#[from] TargetError),
}

/// Applies the file's settings to the keys that neither the configuration file nor the environment sets.
///
/// # Errors
/// If the file cannot be read or a value is invalid.
pub(crate) fn apply(config: &mut ProcessConfig, path: &Path) -> Result<(), ConfigError> {
    let properties = read_properties(path)?;
    // The last assignment of a name counts, even if it is empty.
    let entries: HashMap<_, _> = properties.entries().map(|(line, name, value)| (name, (line, value.trim()))).collect();
    let mut warnings = Vec::new();
    if !KEYS.iter().flat_map(|(_, names)| *names).any(|name| entries.contains_key(name)) {
        warnings.push(format!("{} has no broker setting that trimtab uses; is it a broker.conf?", path.display()));
    }
    let first_set = |names: &[&'static str]| {
        names.iter().find_map(|name| entries.get(name).filter(|(_, value)| !value.is_empty()).map(|set| (*name, *set)))
    };
    let local = first_set(&LOCAL_STORE_KEYS).and_then(|(_, (_, value))| StoreAddress::parse(value).ok());
    for (key, names) in KEYS {
        let Some((name, (line, value))) = first_set(names) else { continue };
        let place = format!("{} line {line}: {name}", path.display());
        if !config.is_explicit(key) {
            set_key(config, key, value, local.as_ref()).map_err(|why| ConfigError(format!("{place}: {why}")))?;
        } else if would_change(config, key, value, local.as_ref()) {
            warnings.push(format!("{place} is ignored, because {key} is set to another value; remove {key} to use it"));
        }
    }
    warn_once(warnings);
    Ok(())
}

fn would_change(config: &ProcessConfig, key: &str, value: &str, local: Option<&StoreAddress>) -> bool {
    // One store has many spellings.
    if let ("pulsar.metadata", Some(local), Some(configured)) = (key, local, &config.pulsar.metadata) {
        return !StoreAddress::parse(configured).is_ok_and(|configured| configured.is_same_store(local));
    }
    let mut changed = config.clone();
    set_key(&mut changed, key, value, local).is_err()
        || serde_json::to_value(changed).ok() != serde_json::to_value(config).ok()
}

fn set_key(config: &mut ProcessConfig, key: &str, value: &str, local: Option<&StoreAddress>) -> Result<(), ValueError> {
    // Only brokers read these stores. The address is refused later, unless --from replaces it with a broker's.
    if ["oxia:", "rocksdb:", "etcd:"]
        .iter()
        .any(|scheme| value.trim_start_matches("metadata-store:").starts_with(scheme))
    {
        match key {
            "pulsar.metadata" => config.pulsar.metadata = Some(value.into()),
            "pulsar.configuration_metadata" => config.pulsar.configuration_metadata = Some(value.into()),
            "pulsar.bookkeeper_metadata" => config.pulsar.bookkeeper_metadata = Some(value.into()),
            _ => return Err(ValueError::Address(value.to_owned())),
        }
        return Ok(());
    }
    let address = || StoreAddress::parse(value);
    // A store that equals the file's local store must follow --from, which may reach it under another name.
    let is_local = |address: &StoreAddress| local.is_some_and(|local| local.is_same_store(address));
    let has_root = config.is_explicit("pulsar.ledgers_root");
    let number = || value.parse::<i64>().map_err(|_| ValueError::NotANumber(value.to_owned()));
    let pulsar = &mut config.pulsar;
    match key {
        "every" => {
            let seconds = u64::try_from(number()?).map_err(|_| ValueError::Negative(value.to_owned()))?;
            config.every = (seconds > 0).then(|| Duration::from_secs(seconds));
        }
        "limits.metadata_rate" => {
            config.limits.metadata_rate = number()? as f64;
        }
        "pulsar.metadata" => pulsar.metadata = Some(address()?.to_string().into()),
        "pulsar.configuration_metadata" => {
            config.pulsar.configuration_metadata = (!is_local(&address()?)).then(|| value.into())
        }
        "pulsar.bookkeeper_metadata" => match StoreAddress::parse_bookkeeper(value)? {
            (store, root) if local.is_some_and(|local| local.is_same_node(&pulsar.ledgers_root, &store, &root)) => {}
            (store, _) if !is_local(&store) => config.pulsar.bookkeeper_metadata = Some(value.into()),
            (_, root) if !has_root => pulsar.ledgers_root = root,
            _ => {}
        },
        "pulsar.default_retention_minutes" => pulsar.default_retention_minutes = number()?,
        "pulsar.default_retention_mib" => pulsar.default_retention_mib = number()?,
        "pulsar.default_ttl_s" => pulsar.default_ttl_s = number()?,
        "pulsar.default_subscription_expiration_minutes" => pulsar.default_subscription_expiration_minutes = number()?,
        "pulsar.default_offload_deletion_lag_ms" => pulsar.default_offload_deletion_lag_ms = number()?,
        "pulsar.replicator_prefix" => value.clone_into(&mut pulsar.replicator_prefix),
        "pulsar.system_cursors" => {
            pulsar.system_cursors =
                value.split(',').map(|name| name.trim().to_owned()).filter(|name| !name.is_empty()).collect();
        }
        _ => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn current_names_and_explicit_keys_take_precedence() {
        let directory = tempfile::tempdir().unwrap();
        let (broker, own) = (directory.path().join("broker.conf"), directory.path().join("trimtab.toml"));
        let text = "metadataStoreUrl=a:1\nzookeeperServers=old:1\nconfigurationMetadataStoreUrl=zk:a:1\n\
            bookkeeperMetadataServiceUri=zk+null://a:1/books\nttlDurationDefaultInSeconds=7\n";
        std::fs::write(&broker, text).unwrap();
        std::fs::write(&own, "[pulsar]\ndefault_ttl_s = 0\n").unwrap();
        let mut config = ProcessConfig::load(Some(&own)).unwrap();
        apply(&mut config, &broker).unwrap();
        assert_eq!((config.pulsar.metadata.as_deref(), config.pulsar.default_ttl_s), (Some("zk://a:1"), 0));
        assert_eq!(config.pulsar.ledgers_root, "/books");
        assert_eq!((config.pulsar.configuration_metadata, config.pulsar.bookkeeper_metadata), (None, None));
    }

    #[test]
    fn ledgers_root_that_reaches_the_brokers_ledgers_needs_no_separate_store() {
        let directory = tempfile::tempdir().unwrap();
        let (broker, own) = (directory.path().join("broker.conf"), directory.path().join("trimtab.toml"));
        std::fs::write(&broker, "metadataStoreUrl=a:1\nbookkeeperMetadataServiceUri=zk+null://a:1/bk/ledgers").unwrap();
        for (root, separate) in [("/bk/ledgers", false), ("/other/ledgers", true)] {
            std::fs::write(&own, format!("[pulsar]\nledgers_root = {root:?}\n")).unwrap();
            let mut config = ProcessConfig::load(Some(&own)).unwrap();
            apply(&mut config, &broker).unwrap();
            assert_eq!((config.pulsar.bookkeeper_metadata.is_some(), &*config.pulsar.ledgers_root), (separate, root));
        }
    }

    #[test]
    fn pip_219_names_and_defaults_are_understood() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("broker.conf");
        let text = "# c\nfullScanTrimLedgerInterval=3600\nfullScanMaximumMetadataConcurrencyPerSecond = 50\n\
            metadataStoreUrl=zk:a:2181/x\nttlDurationDefaultInSeconds=7\nadditionalSystemCursorNames=a, b\nother=1\n";
        std::fs::write(&path, text).unwrap();
        let mut config = ProcessConfig::default();
        apply(&mut config, &path).unwrap();
        assert_eq!((config.every, config.limits.metadata_rate), (Some(Duration::from_secs(3600)), 50.0));
        assert_eq!(config.pulsar.metadata.as_deref(), Some("zk://a:2181/x"));
        assert_eq!((config.pulsar.default_ttl_s, config.pulsar.system_cursors.len()), (7, 2));
        std::fs::write(&path, "fullScanTrimLedgerInterval=0\n").unwrap();
        apply(&mut config, &path).unwrap();
        assert_eq!(config.every, None);
        std::fs::write(&path, "a=1\nttlDurationDefaultInSeconds=x\n").unwrap();
        let error = apply(&mut config, &path).unwrap_err().to_string();
        assert!(error.contains("line 2: ttlDurationDefaultInSeconds"), "{error}");
    }
}
