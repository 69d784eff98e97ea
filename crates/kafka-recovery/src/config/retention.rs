//! The settings that decide when a broker deletes or compacts a topic's segments.

use std::str::FromStr;

use super::{Settings, Tiering, WEEK_MS, is_false};

const POLICY: (&str, &str) = ("cleanup.policy", "log.cleanup.policy");
const BYTES: (&str, &str) = ("retention.bytes", "log.retention.bytes");
const SEGMENT_BYTES: (&str, &str) = ("segment.bytes", "log.segment.bytes");
const DIRTY_RATIO: (&str, &str) = ("min.cleanable.dirty.ratio", "log.cleaner.min.cleanable.ratio");
const COMPACTION_LAG: (&str, &str) = ("min.compaction.lag.ms", "log.cleaner.min.compaction.lag.ms");
const CLEANER: &str = "log.cleaner.enable";

/// A duration's topic setting, its broker setting, and the properties in other units that apply without them.
type Duration = ((&'static str, &'static str), &'static [(&'static str, i64)]);
const TIME: Duration =
    (("retention.ms", "log.retention.ms"), &[("log.retention.minutes", 60_000), ("log.retention.hours", 3_600_000)]);
const ROLL: Duration = (("segment.ms", "log.roll.ms"), &[("log.roll.hours", 3_600_000)]);

/// A topic's cleanup settings. A limit is `None` if there is none.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Retention {
    pub(crate) deletes: bool,
    pub(crate) compacts: bool,
    pub(crate) ms: Option<i64>,
    pub(crate) bytes: Option<u64>,
    /// Whether Kafka's default is the time limit, which an incomplete properties file can cause.
    pub(crate) is_default_ms: bool,
    pub(crate) segment_bytes: u64,
    pub(crate) segment_ms: i64,
    pub(crate) has_cleaner: bool,
    pub(crate) dirty_ratio: f64,
    pub(crate) compaction_lag_ms: i64,
}

/// Why a topic's retention is not known.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum UnknownRetention {
    #[error(
        "no KRaft metadata was found, so the topic's settings are unknown; add the directory with __cluster_metadata-0, or \
         in ZooKeeper mode add space and start the broker"
    )]
    NoMetadata,
    #[error(
        "the KRaft metadata is damaged or lacks the topic, so its settings are unknown; add space and start the broker"
    )]
    DamagedMetadata,
    #[error("the broker's defaults are unknown; give its server.properties with --properties")]
    NoProperties,
    #[error("{key}={value} is not a valid setting; correct it, or give the variables or files of its placeholder")]
    Invalid { key: &'static str, value: String },
    #[error("the topic is tiered, and only a running broker knows what it has uploaded; check local.retention.ms")]
    Tiered,
}

impl Settings {
    /// Resolves what placeholders it can. The others make the retention unknown only where they apply.
    pub(crate) fn resolve_retention(&mut self) {
        let pairs = [POLICY, BYTES, SEGMENT_BYTES, DIRTY_RATIO, COMPACTION_LAG, TIME.0, ROLL.0].map(|keys| keys.1);
        for key in pairs.into_iter().chain(TIME.1.iter().chain(ROLL.1).map(|unit| unit.0)).chain([CLEANER]) {
            let _ = self.properties.resolve(&[key]);
        }
    }

    pub(crate) fn retention(&self, topic: &str) -> Result<Retention, UnknownRetention> {
        if !self.cluster.as_ref().ok_or(UnknownRetention::NoMetadata)?.has_topic(topic) {
            return Err(UnknownRetention::DamagedMetadata);
        } else if self.tiering(topic) == Tiering::Enabled {
            return Err(UnknownRetention::Tiered);
        }
        let text = |(key, broker_key)| self.topic_value(topic, key, broker_key);
        // Kafka's defaults apply only if the broker's properties are known not to change them.
        let require = |is_set: bool| {
            (is_set || self.properties.entries().next().is_some()).then_some(()).ok_or(UnknownRetention::NoProperties)
        };
        require(text(POLICY).is_some())?;
        let policy = text(POLICY).unwrap_or("delete");
        let parts: Vec<&str> = policy.split(',').map(str::trim).filter(|part| !part.is_empty()).collect();
        if parts.iter().any(|part| !["delete", "compact"].contains(part)) {
            return Err(UnknownRetention::Invalid { key: POLICY.0, value: policy.to_owned() });
        }
        let (deletes, compacts) = (parts.contains(&"delete"), parts.contains(&"compact"));
        let has_cleaner = match self.properties.get(CLEANER) {
            Some(value) if value.contains("${") => {
                return Err(UnknownRetention::Invalid { key: CLEANER, value: value.to_owned() });
            }
            value => !value.is_some_and(is_false),
        };
        let (mut ms, mut bytes) = (None, None);
        // The cleaner applies the retention of a compacted topic.
        let has_limits = deletes && (has_cleaner || !compacts);
        if has_limits {
            (ms, bytes) = (self.duration(topic, TIME)?, parse::<i64>(BYTES.0, text(BYTES))?);
            require(ms.is_some() && bytes.is_some())?;
        }
        // The remaining settings delete nothing, so Kafka's default replaces an invalid one.
        Ok(Retention {
            deletes,
            compacts,
            ms: Some(ms.unwrap_or(WEEK_MS)).filter(|ms| has_limits && *ms >= 0),
            bytes: bytes.and_then(|bytes| u64::try_from(bytes).ok()),
            is_default_ms: has_limits && ms.is_none(),
            segment_bytes: parse(SEGMENT_BYTES.0, text(SEGMENT_BYTES)).ok().flatten().unwrap_or(1 << 30),
            segment_ms: self.duration(topic, ROLL).ok().flatten().unwrap_or(WEEK_MS),
            has_cleaner,
            dirty_ratio: parse(DIRTY_RATIO.0, text(DIRTY_RATIO)).ok().flatten().unwrap_or(0.5),
            compaction_lag_ms: parse(COMPACTION_LAG.0, text(COMPACTION_LAG)).ok().flatten().unwrap_or(0),
        })
    }

    fn duration(&self, topic: &str, ((key, broker_key), units): Duration) -> Result<Option<i64>, UnknownRetention> {
        let others = units.iter().map(|(key, unit)| (*key, self.properties.get(key), *unit));
        let mut sources = std::iter::once((key, self.topic_value(topic, key, broker_key), 1)).chain(others);
        let Some((key, text, unit)) = sources.find(|source| source.1.is_some()) else { return Ok(None) };
        Ok(parse::<i64>(key, text)?.map(|count| count.saturating_mul(unit)))
    }
}

fn parse<T: FromStr>(key: &'static str, text: Option<&str>) -> Result<Option<T>, UnknownRetention> {
    text.map(|text| text.trim().parse().map_err(|_| UnknownRetention::Invalid { key, value: text.to_owned() }))
        .transpose()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::ClusterSettings;
    use crate::properties::Properties;

    fn retention_ms(properties: &str, (key, value): (&str, &str)) -> Result<Option<i64>, UnknownRetention> {
        let mut settings = Settings::new(Properties::parse(properties));
        settings.cluster = Some(ClusterSettings::with_topic_setting("t", key, value));
        settings.retention("t").map(|retention| retention.ms)
    }

    #[test]
    fn retention_is_unknown_without_the_brokers_defaults() {
        let own = ("retention.ms", "5");
        assert_eq!(retention_ms("", own), Err(UnknownRetention::NoProperties));
        assert_eq!(retention_ms("node.id=1", own), Ok(Some(5)));
        assert_eq!(retention_ms("log.cleanup.policy=compact", own), Ok(None));
        assert_eq!(retention_ms("", ("cleanup.policy", "compact")), Ok(None));
    }

    #[test]
    fn time_limit_follows_the_brokers_precedence() {
        let both = ("cleanup.policy", "compact, delete");
        assert_eq!(retention_ms("log.retention.hours=2\nlog.retention.minutes=1", both), Ok(Some(60_000)));
        assert_eq!(retention_ms("log.retention.hours=2\nlog.retention.ms=-1", both), Ok(None));
        assert_eq!(retention_ms("log.retention.hours=-1", both), Ok(None));
        assert_eq!(retention_ms("log.cleaner.enable=false", both), Ok(None));
        assert_eq!(retention_ms("node.id=1", ("cleanup.policy", "")), Ok(None));
        assert_eq!(retention_ms("node.id=1", ("remote.storage.enable", "true")), Err(UnknownRetention::Tiered));
        for invalid in ["log.retention.hours=${env:H}", "log.retention.bytes=1G", "log.retention.ms="] {
            assert!(matches!(retention_ms(invalid, both), Err(UnknownRetention::Invalid { .. })), "{invalid}");
        }
    }
}
