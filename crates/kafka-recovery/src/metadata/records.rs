//! Decodes the records of the KRaft metadata log that describe topics, replicas and settings.
//!
//! A record's value has the frame version 1, the record type and the record version as unsigned varints, then fields in
//! Kafka's flexible encoding.

use crate::batch::{Cursor, be};

pub(crate) type TopicId = [u8; 16];

/// The tag of `Replicas` in a `PartitionChangeRecord`.
const REPLICAS_TAG: u32 = 2;

/// A metadata record.
#[derive(Debug)]
pub(super) enum Record {
    Topic { name: String, id: TopicId },
    RemoveTopic { id: TopicId },
    Replicas { id: TopicId, partition: i32, brokers: Vec<i32> },
    Setting { resource: i8, name: String, key: String, value: Option<String> },
    BeginTransaction,
    EndTransaction,
    AbortTransaction,
    Other,
}

/// The offset delta and the value of the next record of a batch.
pub(super) fn next_value<'a>(cursor: &mut Cursor<'a>) -> Option<(i32, &'a [u8])> {
    let length = usize::try_from(cursor.varint()?).ok()?;
    let mut inner = Cursor { bytes: cursor.take(length)?, at: 0 };
    inner.take(1)?;
    inner.varlong()?;
    let delta = inner.varint()?;
    inner.nullable()?;
    Some((delta, inner.nullable()?.unwrap_or_default()))
}

/// Returns `None` if the record cannot be parsed.
pub(super) fn decode(value: &[u8]) -> Option<Record> {
    let cursor = &mut Cursor { bytes: value, at: 0 };
    if cursor.uvarint()? != 1 {
        return None;
    }
    let kind = cursor.uvarint()?;
    cursor.uvarint()?;
    Some(match kind {
        2 => Record::Topic { name: read_string(cursor)??, id: read_uuid(cursor)? },
        3 => Record::Replicas { partition: read_int(cursor)?, id: read_uuid(cursor)?, brokers: read_ints(cursor)?? },
        4 => Record::Setting {
            resource: i8::from_be_bytes([*cursor.take(1)?.first()?]),
            name: read_string(cursor)??,
            key: read_string(cursor)??,
            value: read_string(cursor)?,
        },
        5 => read_partition_change(cursor)?,
        9 => Record::RemoveTopic { id: read_uuid(cursor)? },
        23 => Record::BeginTransaction,
        24 => Record::EndTransaction,
        25 => Record::AbortTransaction,
        _ => Record::Other,
    })
}

fn read_partition_change(cursor: &mut Cursor<'_>) -> Option<Record> {
    let (partition, id) = (read_int(cursor)?, read_uuid(cursor)?);
    for _ in 0..cursor.uvarint()? {
        let (tag, size) = (cursor.uvarint()?, cursor.uvarint()?);
        let field = &mut Cursor { bytes: cursor.take(size as usize)?, at: 0 };
        if tag == REPLICAS_TAG
            && let Some(brokers) = read_ints(field)?
        {
            return Some(Record::Replicas { id, partition, brokers });
        }
    }
    Some(Record::Other)
}

/// A compact nullable string: unsigned varint of its length + 1, 0 for null.
fn read_string(cursor: &mut Cursor<'_>) -> Option<Option<String>> {
    match cursor.uvarint()?.checked_sub(1) {
        None => Some(None),
        Some(n) => Some(Some(String::from_utf8_lossy(cursor.take(n as usize)?).into_owned())),
    }
}

/// A compact nullable array.
fn read_ints(cursor: &mut Cursor<'_>) -> Option<Option<Vec<i32>>> {
    match cursor.uvarint()?.checked_sub(1) {
        None => Some(None),
        Some(n) => (0..n).map(|_| read_int(cursor)).collect::<Option<_>>().map(Some),
    }
}

fn read_int(cursor: &mut Cursor<'_>) -> Option<i32> {
    cursor.take(4).map(|bytes| be!(i32, bytes, 0))
}

fn read_uuid(cursor: &mut Cursor<'_>) -> Option<TopicId> {
    cursor.take(16)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_of_replicas_is_told_from_other_changes() {
        let change = |fields: &[u8]| decode(&[&[1, 5, 2, 0, 0, 0, 7][..], &[9; 16], fields].concat());
        assert!(matches!(change(&[1, 1, 4, 0, 0, 0, 3]), Some(Record::Other)));
        let moved = change(&[2, 0, 5, 2, 0, 0, 0, 1, 2, 9, 3, 0, 0, 0, 4, 0, 0, 0, 5]);
        assert!(matches!(moved, Some(Record::Replicas { partition: 7, brokers, .. }) if brokers == [4, 5]));
        assert!(change(&[1, 2, 9, 3]).is_none());
    }

    #[test]
    fn arbitrary_records_do_not_panic() {
        let removal = decode(&[1, 4, 0, 2, 2, b't', 2, b'k', 0, 0]);
        assert!(matches!(removal, Some(Record::Setting { resource: 2, value: None, .. })));
        let mut state = 1_u64;
        for _ in 0..50_000 {
            let bytes: Vec<u8> = (0..state % 40)
                .map(|i| {
                    state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(i);
                    (state >> 57) as u8 % 20
                })
                .collect();
            state = state.wrapping_add(1);
            decode(&bytes);
        }
    }
}
