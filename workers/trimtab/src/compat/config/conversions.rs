//! Converts between the released configuration types and the product's settings. A new key needs no change here.

use std::fmt;

use super::{
    BookkeeperConfig, Config, HedwigConfig, HttpConfig, JetStreamAccount, JetStreamConfig, KeysConfig, NatsConfig,
    NotifyConfig, PulsarConfig, RuleText,
};
use crate::config::types::{convert, convert_all};
use crate::config::{
    AccountSettings, BookkeeperSettings, BusSettings, HedwigSettings, HttpSettings, JetStreamSettings, KeySettings,
    NotifySettings, ProcessConfig, PulsarSettings, RuleSettings, TelemetryConfig, TelemetrySettings,
};

fn convert_section<A: Clone + Into<B>, B>(section: &A) -> B {
    section.clone().into()
}

/// `Config::load` refuses a system that has no released variant.
fn convert_system<A: Copy + TryInto<B>, B: Default>(system: &A) -> B {
    (*system).try_into().unwrap_or_default()
}

/// Drops a rule that only consents: without its consent, it would hide the rules after it.
fn convert_rules<A: Clone + Into<RuleSettings>, B: From<RuleSettings>>(rules: &[A]) -> Vec<B> {
    rules.iter().cloned().map(A::into).filter(|rule| !rule.only_consents()).map(B::from).collect()
}

macro_rules! field {
    ($value:expr) => {
        $value
    };
    ($value:expr, $convert:ident) => {
        $convert(&$value)
    };
}

macro_rules! conversions {
    ($released:ident = $own:ident: $($field:ident $(by $convert:ident)?),+) => {
        impl From<$own> for $released {
            fn from(own: $own) -> $released {
                $released { $($field: field!(own.$field $(, $convert)?)),+ }
            }
        }

        impl From<$released> for $own {
            fn from(released: $released) -> $own {
                let mut own = $own::default();
                $(own.$field = field!(released.$field $(, $convert)?);)+
                own
            }
        }
    };
}

/// A released type also takes its defaults and its masking of secrets from the product's type.
macro_rules! released {
    ($released:ident = $own:ident: $($fields:tt)+) => {
        conversions! { $released = $own: $($fields)+ }

        impl Default for $released {
            fn default() -> $released {
                $own::default().into()
            }
        }

        impl fmt::Debug for $released {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                $own::from(self.clone()).fmt(f)
            }
        }
    };
}

conversions! { TelemetryConfig = TelemetrySettings: otlp_endpoint by convert, trace_link by convert }

conversions! {
    RuleText = RuleSettings:
    name, topics, target, action, protect, retention, size, ttl, overrides, min_reclaim, subscription, stale_after,
    sightings, trust, grace, allow_unguarded
}

released! {
    PulsarConfig = PulsarSettings:
    name, metadata by convert, zk_digest_file by convert, zk_sasl_file by convert, zk_ca_file by convert,
    zk_cert_file by convert, zk_key_file by convert, admin by convert_all, service by convert_all, allowed_hosts,
    token_file by convert, ca_file by convert, cert_file by convert, key_file by convert, default_retention_minutes,
    default_retention_mib, default_ttl_s, default_offload_deletion_lag_ms, default_subscription_expiration_minutes,
    replicator_prefix, system_cursors, ledgers_root, topic_policies_file by convert, ask_brokers
}

released! {
    HedwigConfig = HedwigSettings:
    name, metadata by convert, zk_digest_file by convert, zk_sasl_file by convert, zk_ca_file by convert,
    zk_cert_file by convert, zk_key_file by convert, prefix, region, consume_interval, gone_regions, addresses,
    ca_file by convert, trust_anyone, settle, attach_rate
}

released! {
    BookkeeperConfig = BookkeeperSettings:
    name, min_age, sightings, grace, absent_topics, gc_wait, distributed_logs, hedwig
}

released! {
    JetStreamConfig = JetStreamSettings:
    name, url by convert, domain, ca_file by convert, cert_file by convert, key_file by convert,
    accounts by convert_all, probe
}

released! {
    JetStreamAccount = AccountSettings:
    name, user, password_file by convert, nkey_file by convert, creds_file by convert, inbox_prefix
}

released! {
    NatsConfig = BusSettings:
    url by convert, user, password_file by convert, nkey_file by convert, creds_file by convert, ca_file by convert,
    cert_file by convert, key_file by convert, inbox_prefix, replicas, create
}

released! {
    KeysConfig = KeySettings:
    seed_file by convert, trusted_deciders, trusted_executors
}

released! {
    HttpConfig = HttpSettings:
    listen, token_file by convert
}

released! {
    NotifyConfig = NotifySettings:
    webhook by convert, token_file by convert
}

released! {
    Config = ProcessConfig:
    mode, state_dir, every, follow, system by convert_system, pulsar by convert_section, hedwig by convert_section,
    bookkeeper by convert_section, jetstream by convert_section, limits, caps, rules by convert_rules, protect,
    age_rule, decision_valid, nats by convert_section, keys by convert_section, http by convert_section, console,
    telemetry by convert_section, notify by convert_section
}
