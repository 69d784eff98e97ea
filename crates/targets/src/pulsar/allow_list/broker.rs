//! The level of a broker's settings.

use std::collections::{BTreeSet, HashMap};
use std::str::FromStr;

use trimtab_events::Retention;
use trimtab_events::internal::load::{Inactivity, LoadPolicies, Quota};

use super::{BROKER, MIN_AGE_QUOTA, MIN_SIZE_QUOTA, decode_inactivity, decode_quota};
use crate::pulsar::Settings;

/// Classifies the answer to `brokers/configuration/runtime`. A missing setting has its stock value.
pub fn of_broker(settings: &HashMap<String, String>) -> LoadPolicies {
    let mut reader = Reader { settings, unclassified: BTreeSet::new() };
    for name in settings.keys() {
        if reader.text(name).is_some_and(|value| !BROKER.allows(name, &value)) {
            reader.unclassified.insert(name);
        }
    }
    let (bytes, seconds) = (reader.quota_bytes(), reader.parse("backlogQuotaDefaultLimitSecond"));
    let stock_lag_ms = Settings::default().default_offload_deletion_lag_ms;
    LoadPolicies {
        retention: Some(Retention {
            minutes: reader.parse("defaultRetentionTimeInMinutes").unwrap_or(0),
            mib: reader.parse("defaultRetentionSizeInMB").unwrap_or(0),
        }),
        ttl_s: reader.enabled("ttlDurationDefaultInSeconds"),
        subscription_expiration_minutes: reader.enabled("subscriptionExpirationTimeMinutes"),
        size_quota: reader.evicting_quota(bytes, MIN_SIZE_QUOTA),
        age_quota: reader.evicting_quota(seconds, MIN_AGE_QUOTA),
        inactivity: reader.inactivity(),
        compaction_threshold: reader.enabled("brokerServiceCompactionThresholdInBytes"),
        offload_lag_ms: reader.parse("managedLedgerOffloadDeletionLagMs").or(Some(stock_lag_ms)),
        unclassified: reader.unclassified.into_iter().map(str::to_owned).collect(),
        ..LoadPolicies::default()
    }
}

/// Decodes settings and collects the names of malformed ones.
struct Reader<'a> {
    settings: &'a HashMap<String, String>,
    unclassified: BTreeSet<&'a str>,
}

impl<'a> Reader<'a> {
    fn text(&self, name: &str) -> Option<&'a str> {
        let value = self.settings.get(name)?.trim();
        (!matches!(value, "" | "[]" | "{}" | "Optional.empty")).then_some(value)
    }

    fn require<T>(&mut self, name: &'a str, decoded: Option<T>) -> Option<T> {
        self.unclassified.extend(decoded.is_none().then_some(name));
        decoded
    }

    fn parse<T: FromStr>(&mut self, name: &'a str) -> Option<T> {
        self.require(name, self.text(name)?.parse().ok())
    }

    /// A number that is in force only if it is positive.
    fn enabled(&mut self, name: &'a str) -> Option<i64> {
        self.parse(name).filter(|number| *number > 0)
    }

    fn quota_bytes(&mut self) -> Option<i64> {
        match self.parse::<f64>("backlogQuotaDefaultLimitGB") {
            Some(gib) if gib > 0.0 => Some((gib * f64::from(1 << 30)) as i64),
            _ => self.parse("backlogQuotaDefaultLimitBytes"),
        }
    }

    fn evicting_quota(&mut self, limit: Option<i64>, min_limit: i64) -> Option<Quota> {
        let name = "backlogQuotaDefaultRetentionPolicy";
        let quota = decode_quota(self.text(name)?, limit.unwrap_or(-1), min_limit);
        self.require(name, quota).filter(|quota| *quota != Quota::Keeps)
    }

    fn inactivity(&mut self) -> Option<Inactivity> {
        let deletes = self.parse("brokerDeleteInactiveTopicsEnabled").unwrap_or(true);
        let frequency_s = self.parse("brokerDeleteInactiveTopicsFrequencySeconds").unwrap_or(60);
        let after_s = self.parse("brokerDeleteInactiveTopicsMaxInactiveDurationSeconds").unwrap_or(frequency_s);
        let name = "brokerDeleteInactiveTopicsMode";
        let mode = self.text(name).unwrap_or("delete_when_no_subscriptions");
        self.require(name, decode_inactivity(deletes, mode, after_s))
    }
}
