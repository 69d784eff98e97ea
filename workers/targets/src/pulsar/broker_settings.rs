//! Compares a broker's runtime settings with ours.

use std::collections::HashMap;

use super::PulsarInventory;
use super::assemble::Settings;
use crate::finding::Finding;

/// What the brokers' settings are called there and here, and what they are here.
fn settings_here(settings: &Settings) -> [(&'static str, &'static str, String); 7] {
    let number = |value: i64| value.to_string();
    [
        ("defaultRetentionTimeInMinutes", "default_retention_minutes", number(settings.default_retention.minutes)),
        ("defaultRetentionSizeInMB", "default_retention_mib", number(settings.default_retention.mib)),
        ("ttlDurationDefaultInSeconds", "default_ttl_s", number(settings.default_ttl_s)),
        (
            "managedLedgerOffloadDeletionLagMs",
            "default_offload_deletion_lag_ms",
            number(settings.default_offload_deletion_lag_ms),
        ),
        (
            "subscriptionExpirationTimeMinutes",
            "default_subscription_expiration_minutes",
            number(settings.default_subscription_expiration_minutes),
        ),
        ("replicatorPrefix", "replicator_prefix", settings.replicator_prefix.clone()),
        ("additionalSystemCursorNames", "system_cursors", sorted(&settings.system_cursors.join(","))),
    ]
}

/// Names of a set, as brokers write one: `[a, b]` or `a,b`.
fn sorted(text: &str) -> String {
    let inside = text.trim().trim_start_matches('[').trim_end_matches(']');
    let mut names: Vec<&str> = inside.split(',').map(str::trim).filter(|name| !name.is_empty()).collect();
    names.sort_unstable();
    names.join(",")
}

/// Where a broker is set otherwise than the configuration says. A setting that it does not know is no difference.
pub(super) fn differences(broker: &str, told: &HashMap<String, String>, inventory: &PulsarInventory) -> Vec<Finding> {
    let settings = inventory.settings();
    let mut found = Vec::new();
    for (there, here, value) in settings_here(settings) {
        let Some(said) = told.get(there) else { continue };
        let said = if here == "system_cursors" { sorted(said) } else { said.trim().to_owned() };
        if said != value {
            found.push(Finding::bad(
                format!("settings of {broker}"),
                format!("{there} is {said:?} there, and pulsar.{here} is {value:?} here"),
                format!("set pulsar.{here} to what the brokers have, or give their configuration with --broker-conf: what is proposed \
                         depends on it"),
            ));
        }
    }
    found
}
