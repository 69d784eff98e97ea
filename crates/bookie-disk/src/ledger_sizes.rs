//! A compact list of the ledgers in an entry log.

/// The bytes of each ledger in one entry log, in order of id.
///
/// A report holds the lists of all logs at once. Ids are therefore stored as differences, and all numbers in groups of
/// 7 bits, which takes about 4 bytes per ledger instead of 16.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LedgerSizes(Box<[u8]>);

impl LedgerSizes {
    /// `sizes` must be in order of id, and no id may be negative.
    pub(crate) fn from_sorted(sizes: impl IntoIterator<Item = (i64, u64)>) -> LedgerSizes {
        let (mut encoded, mut previous) = (Vec::new(), 0);
        for (id, bytes) in sizes {
            for mut number in [id.abs_diff(previous), bytes] {
                while number >= 0x80 {
                    encoded.push(number as u8 | 0x80);
                    number >>= 7;
                }
                encoded.push(number as u8);
            }
            previous = id;
        }
        LedgerSizes(encoded.into())
    }

    /// Each ledger's id and bytes.
    pub fn iter(&self) -> impl Iterator<Item = (i64, u64)> {
        let groups = self.0.split_inclusive(|byte| *byte < 0x80);
        let mut numbers =
            groups.map(|group| group.iter().rfold(0, |number, byte| number << 7 | u64::from(byte & 0x7f)));
        let mut id = 0_i64;
        std::iter::from_fn(move || {
            id += numbers.next()?.cast_signed();
            Some((id, numbers.next()?))
        })
    }

    /// Whether the log has no entries.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_round_trip_at_every_boundary() {
        let sizes = [(0, 1), (127, 127), (128, 128), (16_512, u64::MAX), (i64::MAX, 1 << 30)];
        assert_eq!(LedgerSizes::from_sorted(sizes).iter().collect::<Vec<_>>(), sizes);
    }
}
