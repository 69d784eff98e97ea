//! Reads the ledger sizes of one entry log, written by the default or the direct-I/O logger.
//!
//! All numbers are big-endian. The 1,024-byte header starts with `BKLO`, a version, and the offset and ledger count of
//! the ledgers map. Each entry starts with its remaining size, a ledger id and an entry id. A bookie appends the map
//! when it seals the log, as entries of ledger -1.

use std::collections::BTreeMap;
use std::io::{self, BufReader, Read, Seek, SeekFrom};

use crate::LedgerSizes;

const HEADER_BYTES: u64 = 1024;
/// The direct-I/O logger pads its header and each flush to this size.
const BLOCK_BYTES: u64 = 4096;
/// The ledger id of the ledgers map and of the direct-I/O logger's filler.
const NO_LEDGER: i64 = -1;
const MAP_ENTRY_ID: i64 = -2;
const MAX_MAP_BATCH: i32 = 10_000;
/// The size field and the ledger id.
const ENTRY_PREFIX_BYTES: u64 = 12;
/// An entry has at least a ledger id and an entry id.
const MIN_ENTRY_BYTES: i32 = 16;
/// A larger entry that runs past the end of the file is a corrupt size, not an interrupted write.
const MAX_TORN_BYTES: i32 = 64 << 20;
const SCAN_BUFFER_BYTES: usize = 16 * 1024;

/// The contents of an entry log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EntryLog {
    /// How the log was read.
    pub state: LogState,
    /// The bytes of each ledger, including the size field of each entry. Empty if the log is damaged.
    pub ledgers: LedgerSizes,
}

/// How an entry log was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogState {
    /// The log is sealed, and its ledgers map is valid.
    Mapped,
    /// The log is sealed, but its ledgers map is not usable, so its entries were scanned.
    Scanned,
    /// The log is being written, or was when the bookie stopped. Its entries were scanned.
    Unsealed,
    /// The log cannot be read completely, for this reason.
    Damaged(String),
}

impl EntryLog {
    pub(crate) fn damaged(why: impl std::fmt::Display) -> EntryLog {
        EntryLog { state: LogState::Damaged(why.to_string()), ledgers: LedgerSizes::default() }
    }
}

/// Reads an entry log of `size` bytes. Of a log with a valid ledgers map, only the header and the map are read.
pub fn read_entry_log(mut file: impl Read + Seek, size: u64) -> EntryLog {
    parse_log(&mut file, size).unwrap_or_else(EntryLog::damaged)
}

fn damage(why: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.into())
}

fn read_array<const N: usize>(from: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    from.read_exact(&mut bytes).map(|()| bytes)
}

fn read_i32(from: &mut impl Read) -> io::Result<i32> {
    read_array(from).map(i32::from_be_bytes)
}

fn read_i64(from: &mut impl Read) -> io::Result<i64> {
    read_array(from).map(i64::from_be_bytes)
}

fn parse_log(file: &mut (impl Read + Seek), size: u64) -> io::Result<EntryLog> {
    let unwritten = EntryLog { state: LogState::Unsealed, ledgers: LedgerSizes::default() };
    if size == 0 {
        return Ok(unwritten);
    }
    if size < HEADER_BYTES {
        return Err(damage("the file ends inside its header"));
    }
    file.rewind()?;
    let header: [u8; 20] = read_array(file)?;
    // The direct-I/O logger allocates the whole file before it writes the header.
    if header == [0; 20] && has_only_zeros(file.take(size - 20))? {
        return Ok(unwritten);
    }
    let mut fields = header.strip_prefix(b"BKLO").ok_or_else(|| damage("the file does not start with BKLO"))?;
    let (version, map_offset, count) = (read_i32(&mut fields)?, read_i64(&mut fields)?, read_i32(&mut fields)?);
    let map_offset = match version {
        0 => 0,
        1 => map_offset.cast_unsigned(),
        _ => return Err(damage(format!("the header has the unknown version {version}"))),
    };
    if (HEADER_BYTES..size).contains(&map_offset) {
        match read_map(file, map_offset, count) {
            Ok(ledgers) => return Ok(EntryLog { state: LogState::Mapped, ledgers }),
            // A bookie also scans a log whose map is invalid.
            Err(e) if matches!(e.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof) => {}
            Err(e) => return Err(e),
        }
    }
    let ledgers = scan_entries(file, size, map_offset)?;
    Ok(EntryLog { state: if map_offset == 0 { LogState::Unsealed } else { LogState::Scanned }, ledgers })
}

fn has_only_zeros(mut from: impl Read) -> io::Result<bool> {
    let mut block = vec![0; SCAN_BUFFER_BYTES];
    loop {
        match from.read(&mut block)? {
            0 => return Ok(true),
            read if block[..read].iter().any(|byte| *byte != 0) => return Ok(false),
            _ => {}
        }
    }
}

fn read_map(file: &mut (impl Read + Seek), offset: u64, count: i32) -> io::Result<LedgerSizes> {
    let invalid = || damage("invalid ledgers map");
    let count = usize::try_from(count).ok().filter(|count| *count > 0).ok_or_else(invalid)?;
    let (mut sizes, mut remaining) = (Vec::new(), offset - HEADER_BYTES);
    file.seek(SeekFrom::Start(offset))?;
    while sizes.len() < count {
        let head: [u8; 24] = read_array(file)?;
        let head = &mut &head[..];
        let (size, ledger, entry, pairs) = (read_i32(head)?, read_i64(head)?, read_i64(head)?, read_i32(head)?);
        if !(1..=MAX_MAP_BATCH).contains(&pairs) || (size, ledger, entry) != (20 + 16 * pairs, NO_LEDGER, MAP_ENTRY_ID)
        {
            return Err(invalid());
        }
        let mut batch = vec![0; 16 * pairs as usize];
        file.read_exact(&mut batch)?;
        for mut pair in batch.chunks_exact(16) {
            let (id, bytes) = (read_i64(&mut pair)?, read_i64(&mut pair)?.cast_unsigned());
            remaining = remaining.checked_sub(bytes).filter(|_| id >= 0 && bytes > 0).ok_or_else(invalid)?;
            sizes.push((id, bytes));
        }
    }
    sizes.sort_unstable();
    if sizes.len() != count || sizes.windows(2).any(|pair| pair[0].0 == pair[1].0) {
        return Err(invalid());
    }
    Ok(LedgerSizes::from_sorted(sizes))
}

/// Follows the size fields from the first entry to the end of the data. `map_offset` is 0 for an unsealed log.
fn scan_entries(file: &mut (impl Read + Seek), size: u64, map_offset: u64) -> io::Result<LedgerSizes> {
    file.seek(SeekFrom::Start(HEADER_BYTES))?;
    let mut reader = BufReader::with_capacity(SCAN_BUFFER_BYTES, file);
    let mut sizes = BTreeMap::<i64, u64>::new();
    let (mut at, mut is_direct, mut has_map) = (HEADER_BYTES, false, false);
    while at + ENTRY_PREFIX_BYTES <= size {
        let (length, ledger) = (read_i32(&mut reader)?, read_i64(&mut reader)?);
        let entry_end = at + 4 + u64::from(length.unsigned_abs());
        let is_filler = (at, entry_end, ledger) == (HEADER_BYTES, BLOCK_BYTES, NO_LEDGER);
        is_direct |= is_filler;
        let next = match length {
            ..0 if is_direct && !at.is_multiple_of(BLOCK_BYTES) => at.next_multiple_of(BLOCK_BYTES),
            // The rest of the file is allocated, but not written.
            0 if is_direct => break,
            _ if length < MIN_ENTRY_BYTES || ledger < NO_LEDGER => {
                return Err(damage(format!("the entry at byte {at} has size {length} and ledger id {ledger}")));
            }
            _ if entry_end <= size => {
                has_map |= ledger == NO_LEDGER && !is_filler;
                if ledger != NO_LEDGER {
                    *sizes.entry(ledger).or_default() += entry_end - at;
                }
                entry_end
            }
            // The bookie is writing this entry, or stopped while it did.
            ..=MAX_TORN_BYTES if map_offset == 0 => break,
            _ => return Err(damage(format!("the entry at byte {at} runs past the end of the file"))),
        };
        reader.seek_relative(next.cast_signed() - (at + ENTRY_PREFIX_BYTES).cast_signed())?;
        at = next;
    }
    if at < map_offset && !has_map {
        return Err(damage(format!("the entries end at byte {at}, but the header says {map_offset}")));
    }
    Ok(LedgerSizes::from_sorted(sizes))
}

#[cfg(test)]
mod tests;
