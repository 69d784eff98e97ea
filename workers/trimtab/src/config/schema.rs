//! Schema types for the shape check and the reference. They are only named in attributes and never constructed.

use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;
use std::path::PathBuf;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::value::StrDeserializer;
use serde::de::{self, DeserializeOwned};
use serde::{Serialize, Serializer};

use super::types::{InputPath, convert};

/// A duration, such as `30d`.
#[derive(JsonSchema)]
#[schemars(extend("x-type" = "duration"))]
pub(crate) struct Duration;

/// A size, such as `10GiB`.
#[derive(JsonSchema)]
#[schemars(extend("x-type" = "size"))]
pub(crate) struct Size;

/// A date, or a time with a UTC offset.
#[derive(JsonSchema)]
#[schemars(extend("x-type" = "date or time"))]
pub(crate) struct Time;

/// The values that the enum `T` deserialises from.
pub(crate) struct Choice<T>(PhantomData<T>);

impl<T: DeserializeOwned> JsonSchema for Choice<T> {
    fn schema_name() -> Cow<'static, str> {
        std::any::type_name::<T>().into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        // Serde lists the variants only in the error about an unknown one.
        let Variants(variants) = T::deserialize(StrDeserializer::<Variants>::new("")).err().unwrap_or_default();
        json_schema!({ "type": "string", "enum": variants })
    }
}

#[derive(Debug, Default, thiserror::Error)]
#[error("expected one of {0:?}")]
struct Variants(&'static [&'static str]);

impl de::Error for Variants {
    fn custom<M: fmt::Display>(_: M) -> Variants {
        Variants::default()
    }

    fn unknown_variant(_: &str, expected: &'static [&'static str]) -> Variants {
        Variants(expected)
    }
}

// The following sections are defined in other crates. A test in `reference` fails if their keys differ from these.

/// Describes [`super::Caps`].
#[derive(JsonSchema)]
#[expect(dead_code, reason = "only the schema is used")]
pub(crate) struct Caps {
    /// Maximum number of actions in one scan.
    max_acts: u64,
    /// Maximum bytes that one scan may free, counting one replica. Does not apply to Hedwig, which has no sizes.
    max_bytes: Size,
    /// Maximum fraction of the scanned topics, and of the scanned bytes, that one scan may affect, from 0 to 1. Does
    /// not apply to a scan of a single topic.
    max_share: f64,
    /// Maximum fraction by which the number of topics may drop since the previous scan of the same scope, from 0 to 1.
    /// A larger drop suggests an incomplete listing.
    max_shrink: f64,
    /// Maximum difference between the target's clock and this host's, estimated from the timestamps of metadata nodes.
    max_clock_skew: Duration,
}

/// Describes [`super::ConsoleConfig`].
#[derive(Serialize, JsonSchema)]
#[serde(remote = "super::ConsoleConfig")]
pub(crate) struct Console {
    /// File with one user per line, as `trimtab console token` prints it: the name, the role (`viewer` or `operator`)
    /// and `sha256:` followed by the hash of the user's token.
    #[serde(serialize_with = "serialize_path")]
    #[schemars(with = "Option<InputPath>")]
    tokens_file: Option<PathBuf>,
    /// HTTP header in which a reverse proxy passes the user's name. Accepted only from `trusted_proxies`.
    identity_header: Option<String>,
    /// Addresses or networks (`10.0.0.7`, `10.0.0.0/24`) of the proxies that may send `identity_header`.
    trusted_proxies: Vec<String>,
    /// Users named in `identity_header` who have the operator role. All others are viewers.
    operators: Vec<String>,
    /// Host names under which the console may be reached, in addition to IP addresses and `localhost`.
    hosts: Vec<String>,
    /// Set this if a proxy serves the console over HTTPS. Cookies are then sent only over HTTPS.
    behind_tls: bool,
}

fn serialize_path<S: Serializer>(path: &Option<PathBuf>, serializer: S) -> Result<S::Ok, S::Error> {
    convert::<_, InputPath>(path).serialize(serializer)
}
