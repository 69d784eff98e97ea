//! Serde adapters that apply the value parsers to configuration fields.

use std::fmt::Display;
use std::str::FromStr;

use serde::de::Error;
use serde::{Deserialize, Deserializer};

use super::{Unit, parse_count, parse_duration, parse_end, parse_size};

/// A duration, for `#[serde(with)]`.
pub mod duration {
    pub use humantime_serde::serialize;

    use super::{Deserialize, Deserializer, Error, parse_duration};

    /// Parses the value with [`parse_duration`].
    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<std::time::Duration, D::Error> {
        parse_duration(&String::deserialize(from)?).map_err(Error::custom)
    }
}

/// An optional duration, for `#[serde(with)]`.
pub mod optional_duration {
    pub use humantime_serde::serialize;

    use super::{Deserializer, optional, parse_duration};

    /// Parses the value, if present, with [`parse_duration`].
    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<std::time::Duration>, D::Error> {
        optional(from, parse_duration)
    }
}

/// Parses the optional end of a protection. See [`parse_until`](super::parse_until).
pub fn until<'de, D: Deserializer<'de>>(from: D) -> Result<Option<jiff::Timestamp>, D::Error> {
    optional(from, parse_end)
}

/// Parses a number of bytes, or a size with a unit.
pub fn bytes<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    number_or(from, |text| parse_size(text).map(i64::unsigned_abs))
}

/// Parses a number of MiB, or a size with a unit.
pub fn mebibytes<'de, D: Deserializer<'de>>(from: D) -> Result<i64, D::Error> {
    number_or(from, |text| parse_count(text, Unit::Mebibytes))
}

/// Parses a number of milliseconds, or a duration with a unit.
pub fn milliseconds<'de, D: Deserializer<'de>>(from: D) -> Result<i64, D::Error> {
    number_or(from, |text| parse_count(text, Unit::Milliseconds))
}

/// Parses a number of seconds, or a duration with a unit.
pub fn seconds<'de, D: Deserializer<'de>>(from: D) -> Result<i64, D::Error> {
    number_or(from, |text| parse_count(text, Unit::Seconds))
}

/// Parses a number of minutes, or a duration with a unit.
pub fn minutes<'de, D: Deserializer<'de>>(from: D) -> Result<i64, D::Error> {
    number_or(from, |text| parse_count(text, Unit::Minutes))
}

type Parser<T, E> = fn(&str) -> Result<T, E>;

fn optional<'de, D: Deserializer<'de>, T>(from: D, parse: Parser<T, impl Display>) -> Result<Option<T>, D::Error> {
    Option::<String>::deserialize(from)?.map(|text| parse(&text).map_err(Error::custom)).transpose()
}

/// Accepts a whole number, also as `1e9` or `"42"`, and passes the rest to `parse`.
fn number_or<'de, D: Deserializer<'de>, T: FromStr>(from: D, parse: Parser<T, impl Display>) -> Result<T, D::Error> {
    let text = match serde_json::Value::deserialize(from)? {
        serde_json::Value::String(text) => text,
        other => other.as_f64().filter(|_| other.is_f64()).map_or_else(|| other.to_string(), |float| float.to_string()),
    };
    text.parse().or_else(|_| parse(&text).map_err(Error::custom))
}
