//! The settings that recovery depends on, and where they come from.
//!
//! For a topic, the first of these sources that has a value wins: a flag for that topic, the topic's setting in the
//! KRaft metadata, a flag for all topics, the broker's and then the cluster's dynamic setting in the metadata, the
//! broker's `server.properties`, the built-in default. This is the broker's own order, with each flag ahead of its
//! level.

mod retention;

use std::collections::{BTreeMap, HashMap};

pub(crate) use self::retention::{Retention, UnknownRetention};
use crate::error::{Error, Result};
use crate::metadata::ClusterSettings;
use crate::properties::Properties;

const INDEX_INTERVAL: &str = "index.interval.bytes";
const SEGMENT_INDEX: &str = "segment.index.bytes";
const REMOTE_STORAGE: &str = "remote.storage.enable";
const REMOTE_SYSTEM: &str = "remote.log.storage.system.enable";
const PRODUCER_EXPIRATION: &str = "producer.id.expiration.ms";
const TRANSACTIONAL_EXPIRATION: &str = "transactional.id.expiration.ms";
const WEEK_MS: i64 = 604_800_000;

/// The topic settings that recovery uses, each with its broker-wide name.
const TOPIC_KEYS: [(&str, &str); 3] = [
    (INDEX_INTERVAL, "log.index.interval.bytes"),
    (SEGMENT_INDEX, "log.index.size.max.bytes"),
    (REMOTE_STORAGE, REMOTE_STORAGE),
];
const BROKER_KEYS: [&str; 2] = [REMOTE_SYSTEM, PRODUCER_EXPIRATION];

/// The settings that a topic's segments are recovered with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub struct TopicSettings {
    /// `index.interval.bytes`: an index entry is added after more than this many bytes.
    pub index_interval_bytes: i32,
    /// `segment.index.bytes`: the maximum size of an index.
    pub segment_index_bytes: i32,
    /// Old segments are in remote storage, so the log start does not follow the first local segment.
    pub remote_storage: bool,
}

/// What the settings reveal about a topic's use of tiered storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tiering {
    Enabled,
    /// The operator ruled it out with a flag.
    DeclaredOff,
    /// Off according to the metadata or the broker's settings.
    Off,
    Unknown,
}

/// The settings from flags, broker properties and KRaft metadata.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    topics: BTreeMap<String, HashMap<String, String>>,
    defaults: HashMap<String, String>,
    properties: Properties,
    cluster: Option<ClusterSettings>,
    may_be_old_broker: bool,
}

impl Settings {
    /// Creates settings from a broker's properties, which may be empty.
    #[must_use]
    pub fn new(properties: Properties) -> Self {
        Self { properties, ..Self::default() }
    }

    /// Adds a topic setting of the form `NAME:key=value`.
    ///
    /// # Errors
    /// When the text has another form or recovery does not depend on the key.
    pub fn add_topic(&mut self, text: &str) -> Result<()> {
        let wrong = || Error::setting(format!("--topic {text}"), "not of the form NAME:key=value");
        let (name, pair) = text.split_once(':').ok_or_else(wrong)?;
        let (key, value) = pair.split_once('=').ok_or_else(wrong)?;
        let key = TOPIC_KEYS.iter().find(|names| names.0 == key);
        let Some((key, _)) = key else {
            return Err(unknown_key(&format!("--topic {text}")));
        };
        check_value(key, value, &format!("--topic {text}"))?;
        self.topics.entry(name.to_owned()).or_default().insert((*key).to_owned(), value.to_owned());
        Ok(())
    }

    /// Adds a broker setting or a default for all topics, of the form `key=value`.
    ///
    /// # Errors
    /// When the text has another form or recovery does not depend on the key.
    pub fn add_default(&mut self, text: &str) -> Result<()> {
        let what = format!("--default {text}");
        let (key, value) = text.split_once('=').ok_or_else(|| Error::setting(&what, "not of the form key=value"))?;
        let topic_key = TOPIC_KEYS.iter().find(|names| names.0 == key || names.1 == key).map(|names| names.0);
        let broker_key = BROKER_KEYS.into_iter().find(|name| *name == key);
        let Some(key) = topic_key.or(broker_key) else {
            return Err(unknown_key(&what));
        };
        check_value(key, value, &what)?;
        self.defaults.insert(key.to_owned(), value.to_owned());
        Ok(())
    }

    /// Resolves the placeholders of the properties that recovery uses and no flag overrides, and validates the values.
    pub(crate) fn resolved(&self) -> Result<Self> {
        let mut settings = self.clone();
        let others = [(PRODUCER_EXPIRATION, TRANSACTIONAL_EXPIRATION)];
        let keys = TOPIC_KEYS.into_iter().chain(BROKER_KEYS.map(|key| (key, key))).chain(others);
        let needed: Vec<&str> = keys.filter(|(flag, _)| !self.defaults.contains_key(*flag)).map(|key| key.1).collect();
        settings.properties.resolve(&needed)?;
        settings.resolve_retention();
        settings.topic("")?;
        Self { may_be_old_broker: true, ..settings.clone() }.producer_expiration_ms()?;
        Ok(settings)
    }

    /// Notes that the broker may be Kafka 3.3 or older.
    pub(crate) fn allow_for_old_broker(&mut self) {
        self.may_be_old_broker = true;
    }

    /// Adds the settings from the KRaft metadata.
    pub(crate) fn set_cluster(&mut self, cluster: ClusterSettings) {
        self.cluster = Some(cluster);
    }

    /// Whether the KRaft metadata was read, so that topic settings are known.
    #[must_use]
    pub fn knows_topics(&self) -> bool {
        self.cluster.is_some()
    }

    fn broker_value(&self, key: &str, broker_key: &str) -> Option<&str> {
        let flag = self.defaults.get(key).map(String::as_str);
        let dynamic = || self.cluster.as_ref().and_then(|cluster| cluster.broker(broker_key));
        flag.or_else(dynamic).or_else(|| self.properties.get(broker_key))
    }

    fn topic_value(&self, topic: &str, key: &str, broker_key: &str) -> Option<&str> {
        let flag = self.topics.get(topic).and_then(|settings| settings.get(key)).map(String::as_str);
        let metadata = || self.cluster.as_ref().and_then(|cluster| cluster.topic(topic, key));
        flag.or_else(metadata).or_else(|| self.broker_value(key, broker_key))
    }

    fn parse_number<T: std::str::FromStr>(key: &str, value: Option<&str>, default: T) -> Result<T> {
        let Some(text) = value else {
            return Ok(default);
        };
        text.trim()
            .parse()
            .map_err(|_| Error::setting(format!("{key}={text}"), "expected an integer in the valid range"))
    }

    /// The effective settings of a topic.
    ///
    /// # Errors
    /// If a source has an invalid value.
    pub fn topic(&self, topic: &str) -> Result<TopicSettings> {
        let [interval, index, remote] = TOPIC_KEYS.map(|(key, broker_key)| self.topic_value(topic, key, broker_key));
        let system_off = self.broker_value(REMOTE_SYSTEM, REMOTE_SYSTEM).is_some_and(is_false);
        Ok(TopicSettings {
            index_interval_bytes: Self::parse_number(INDEX_INTERVAL, interval, 4096)?,
            segment_index_bytes: Self::parse_number(SEGMENT_INDEX, index, 10_485_760)?,
            remote_storage: !system_off && remote.is_some_and(is_true),
        })
    }

    /// Unlike [`TopicSettings::remote_storage`], this does not take a missing setting for `false`.
    pub(crate) fn tiering(&self, topic: &str) -> Tiering {
        let flag = self.topics.get(topic).and_then(|settings| settings.get(REMOTE_STORAGE));
        if self.topic_value(topic, REMOTE_STORAGE, REMOTE_STORAGE).is_some_and(is_true) {
            Tiering::Enabled
        } else if flag.or(self.defaults.get(REMOTE_STORAGE)).is_some_and(|text| is_false(text)) {
            Tiering::DeclaredOff
        } else if self.broker_value(REMOTE_SYSTEM, REMOTE_SYSTEM).is_some_and(is_false)
            || self.cluster.as_ref().is_some_and(|cluster| cluster.has_topic(topic))
        {
            Tiering::Off
        } else {
            Tiering::Unknown
        }
    }

    /// How long a producer without an open transaction may be idle before it expires, in milliseconds.
    ///
    /// # Errors
    /// If a source has an invalid value.
    pub fn producer_expiration_ms(&self) -> Result<i64> {
        let value = self.broker_value(PRODUCER_EXPIRATION, PRODUCER_EXPIRATION);
        let current = Self::parse_number(PRODUCER_EXPIRATION, value, 86_400_000)?;
        if !self.may_be_old_broker || self.defaults.contains_key(PRODUCER_EXPIRATION) {
            return Ok(current);
        }
        // Up to Kafka 3.3 the other setting applies. A newer broker drops the extra producers when it loads the
        // snapshot.
        Ok(current.max(Self::parse_number(
            TRANSACTIONAL_EXPIRATION,
            self.properties.get(TRANSACTIONAL_EXPIRATION),
            WEEK_MS,
        )?))
    }

    /// The KRaft metadata, if it was read.
    pub(crate) fn cluster(&self) -> Option<&ClusterSettings> {
        self.cluster.as_ref()
    }
}

fn is_false(text: &str) -> bool {
    text.trim().eq_ignore_ascii_case("false")
}

fn is_true(text: &str) -> bool {
    text.trim().eq_ignore_ascii_case("true")
}

fn unknown_key(what: &str) -> Error {
    let topic: Vec<&str> = TOPIC_KEYS.iter().map(|names| names.0).collect();
    let known = format!("{} (and for --default {})", topic.join(", "), BROKER_KEYS.join(", "));
    Error::setting(what, format!("recovery depends on these keys only: {known}"))
}

fn check_value(key: &str, value: &str, what: &str) -> Result<()> {
    let fits = match key {
        REMOTE_STORAGE | REMOTE_SYSTEM => value == "true" || value == "false",
        SEGMENT_INDEX => value.parse::<i32>().is_ok_and(|n| n >= 4),
        PRODUCER_EXPIRATION => value.parse::<i64>().is_ok_and(|n| n >= 1),
        _ => value.parse::<i32>().is_ok_and(|n| n >= 0),
    };
    if fits { Ok(()) } else { Err(Error::setting(what, "a broker would not accept this value")) }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    #[test]
    fn properties_are_read_as_java_does() {
        let text = "# c\n! c\nlog.dirs=/a, /b\\\n  ,/c\n key : v=1 \nspaced value\nback\\=slash=x\\ty\nempty=\n";
        let properties = Properties::parse(text);
        assert_eq!(properties.log_dirs(), ["/a", "/b", "/c"].map(PathBuf::from));
        assert_eq!(properties.get("key"), Some("v=1 "));
        assert_eq!(properties.get("spaced"), Some("value"));
        assert_eq!(properties.get("back=slash"), Some("x\ty"));
        assert_eq!(properties.get("empty"), Some(""));
        assert!(properties.positive("key").is_err());
        let _ = Properties::parse("\\");
        let _ = Properties::parse("=\n:\n \\");
    }

    #[test]
    fn most_specific_source_wins() {
        let mut settings = Settings::new(Properties::parse("log.index.interval.bytes=1\nremote.storage.enable=true"));
        assert_eq!(settings.topic("t").map(|s| s.index_interval_bytes).ok(), Some(1));
        settings.add_default("index.interval.bytes=2").expect("known");
        settings.add_topic("t:index.interval.bytes=3").expect("known");
        let of = |name: &str| settings.topic(name).map(|s| s.index_interval_bytes).ok();
        assert_eq!((of("t"), of("u")), (Some(3), Some(2)));
        assert_eq!(settings.topic("t").map(|s| s.remote_storage).ok(), Some(true));
        assert!(settings.add_default("segment.bytes=1").is_err());
        assert!(settings.add_topic("t:index.interval.bytes=x").is_err());
    }
}
