//! Settings that [`NatsOptions`] has no field for. A new field there would break the programs that construct it.

use super::NatsOptions;

const MIB: u64 = 1024 * 1024;

/// [`NatsOptions`] with further settings. Create it with `From`, then set the fields.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct NatsSettings {
    /// Addresses, credentials and queues.
    pub options: NatsOptions,
    /// Start the TLS handshake before the server's greeting, for servers with `handshake_first`.
    pub tls_first: bool,
    /// The JetStream domain of the bus.
    pub domain: Option<String>,
    /// The limits of the streams that are not queues. A queue holds [`crate::BusOptions::queue_bytes`].
    pub sizes: BusSizes,
}

impl From<NatsOptions> for NatsSettings {
    fn from(options: NatsOptions) -> NatsSettings {
        NatsSettings { options, ..NatsSettings::default() }
    }
}

/// What the bus reserves on the servers, per replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct BusSizes {
    /// Bytes of outcomes and reports.
    pub results: u64,
    /// Bytes of dead letters. The servers' advisories get a sixteenth of this in addition.
    pub dead_letters: u64,
    /// Bytes of each bucket.
    pub bucket: u64,
    /// The most unacknowledged scan requests, and therefore the length of their queue. Other roles are limited by
    /// [`crate::BusOptions::max_outstanding`].
    pub max_scan_requests: Option<u64>,
}

impl Default for BusSizes {
    fn default() -> BusSizes {
        BusSizes { results: 1024 * MIB, dead_letters: 256 * MIB, bucket: 512 * MIB, max_scan_requests: None }
    }
}

/// A size as the servers take it. They would read 0 as unlimited.
pub(crate) fn max_bytes(bytes: u64) -> i64 {
    i64::try_from(bytes.max(MIB)).unwrap_or(i64::MAX)
}
