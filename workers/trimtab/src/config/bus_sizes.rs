//! `nats.profile`, `[nats.sizes]` and `nats.max_ack_pending`.

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use trimtab_runtime::values::field;

use super::schema;
use super::validate::Invalid;

const MIB: u64 = 1024 * 1024;
/// Holds two events of the largest size, or three documents.
const MIN_BYTES: u64 = 2 * MIB;
/// Leaves room for the 64 shards of a scan beside the requests that wait for it.
const MIN_ACK_PENDING: u64 = 256;

/// A set of default sizes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Profile {
    #[default]
    Standard,
    /// Fits an account with 256 MiB and a `max_ack_pending` of 1,000.
    Small,
}

/// `[nats.sizes]`, in bytes per replica. The bus has the defaults for the sizes that are not set.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Sizes {
    /// Maximum size of each work queue.
    #[serde(deserialize_with = "deserialize_size")]
    #[schemars(with = "schema::Size")]
    pub(crate) queue: Option<u64>,
    /// Maximum size of the stream of outcomes and reports. When it is full, the oldest are dropped.
    #[serde(deserialize_with = "deserialize_size")]
    #[schemars(with = "schema::Size")]
    pub(crate) results: Option<u64>,
    /// Maximum size of the dead letter stream.
    #[serde(deserialize_with = "deserialize_size")]
    #[schemars(with = "schema::Size")]
    pub(crate) dead_letters: Option<u64>,
    /// Maximum size of each key-value bucket. Writes to a full bucket fail.
    #[serde(deserialize_with = "deserialize_size")]
    #[schemars(with = "schema::Size")]
    pub(crate) bucket: Option<u64>,
}

fn deserialize_size<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    field::bytes(from).map(Some)
}

/// The configured limits, completed from the profile.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BusLimits {
    pub(crate) sizes: Sizes,
    pub(crate) max_ack_pending: Option<u64>,
}

impl BusLimits {
    pub(super) fn new(profile: Profile, sizes: Sizes, max_ack_pending: Option<u64>) -> BusLimits {
        let or_small = |given: Option<u64>, small: u64| given.or((profile == Profile::Small).then_some(small));
        let sizes = Sizes {
            queue: or_small(sizes.queue, 16 * MIB),
            results: or_small(sizes.results, 32 * MIB),
            dead_letters: or_small(sizes.dead_letters, 8 * MIB),
            bucket: or_small(sizes.bucket, 8 * MIB),
        };
        BusLimits { sizes, max_ack_pending: or_small(max_ack_pending, 1_000) }
    }

    pub(super) fn check(&self) -> Result<(), Invalid> {
        let Sizes { queue, results, dead_letters, bucket } = self.sizes;
        for (key, bytes) in [("queue", queue), ("results", results), ("dead_letters", dead_letters), ("bucket", bucket)]
        {
            if let Some(bytes @ ..MIN_BYTES) = bytes {
                return Err(Invalid::of(
                    format!("nats.sizes.{key}"),
                    format!("is {bytes} bytes; set at least \"2MiB\""),
                ));
            }
        }
        match self.max_ack_pending {
            Some(limit @ ..MIN_ACK_PENDING) => {
                Err(Invalid::of("nats.max_ack_pending", format!("is {limit}; set at least {MIN_ACK_PENDING}")))
            }
            _ => Ok(()),
        }
    }
}
