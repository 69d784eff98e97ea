//! How bookies store a ledger.

/// The settings of a ledger that determine its size on the bookies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Replication {
    /// The number of bookies that store each entry.
    pub write_quorum: u32,
    /// The bytes that an entry log adds to each entry.
    pub entry_overhead: u32,
}

impl Replication {
    /// The bytes of a ledger in the entry logs of all bookies.
    pub fn bookie_bytes(self, length: u64, entries: u64) -> u64 {
        let overhead = entries.saturating_mul(self.entry_overhead.into());
        length.saturating_add(overhead).saturating_mul(self.write_quorum.into())
    }
}
