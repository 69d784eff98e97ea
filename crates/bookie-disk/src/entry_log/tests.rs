use std::io::Cursor;

use super::*;

fn entry(ledger: i64, length: i32) -> Vec<u8> {
    let mut bytes = [&length.to_be_bytes()[..], &ledger.to_be_bytes()].concat();
    bytes.resize(4 + length as usize, 7);
    bytes
}

fn unsealed(entries: &[(i64, i32)]) -> Vec<u8> {
    let mut log = b"BKLO\0\0\0\x01".to_vec();
    log.resize(1024, 0);
    log.extend(entries.iter().flat_map(|(ledger, length)| entry(*ledger, *length)));
    log
}

fn seal(mut log: Vec<u8>, sizes: &[(i64, i64)]) -> Vec<u8> {
    let offset = log.len() as i64;
    log[8..16].copy_from_slice(&offset.to_be_bytes());
    log[16..20].copy_from_slice(&(sizes.len() as i32).to_be_bytes());
    for batch in sizes.chunks(10_000) {
        let pairs = batch.len() as i32;
        log.extend((20 + 16 * pairs).to_be_bytes());
        log.extend([-1_i64, -2].iter().flat_map(|number| number.to_be_bytes()));
        log.extend(pairs.to_be_bytes());
        log.extend(batch.iter().flat_map(|(id, bytes)| [id.to_be_bytes(), bytes.to_be_bytes()].concat()));
    }
    log
}

fn read(log: &[u8]) -> (LogState, Vec<(i64, u64)>) {
    let log = read_entry_log(Cursor::new(log), log.len() as u64);
    (log.state, log.ledgers.iter().collect())
}

fn is_damaged(log: &[u8]) -> bool {
    matches!(read(log), (LogState::Damaged(_), ledgers) if ledgers.is_empty())
}

const ENTRIES: [(i64, i32); 3] = [(9, 96), (4, 46), (9, 96)];
const SIZES: [(i64, u64); 2] = [(4, 50), (9, 200)];

#[test]
fn map_in_several_batches_is_read() {
    let entries: Vec<_> = (0..10_001).rev().map(|id| (id, 16)).collect();
    let sizes: Vec<_> = entries.iter().map(|(id, _)| (*id, 20)).collect();
    assert_eq!(read(&seal(unsealed(&entries), &sizes)), (LogState::Mapped, (0..10_001).map(|id| (id, 20)).collect()));
}

#[test]
fn implausible_map_is_replaced_by_a_scan() {
    for map in [&[][..], &[(4, 50), (4, 200)], &[(4, 50), (9, 201)], &[(4, 0), (9, 200)], &[(-4, 50)], &[(4, -1)]] {
        assert_eq!(read(&seal(unsealed(&ENTRIES), map)), (LogState::Scanned, SIZES.to_vec()), "{map:?}");
    }
}

#[test]
fn version_0_is_scanned() {
    let mut log = unsealed(&ENTRIES);
    log[7] = 0;
    assert_eq!(read(&log), (LogState::Unsealed, SIZES.to_vec()));
}

#[test]
fn unsealed_log_may_end_anywhere_in_its_last_entry() {
    let log = unsealed(&ENTRIES);
    for end in log.len() - 100..log.len() {
        assert_eq!(read(&log[..end]), (LogState::Unsealed, vec![(4, 50), (9, 100)]), "{end}");
    }
}

#[test]
fn sealed_log_that_lost_entries_is_damaged() {
    let log = seal(unsealed(&ENTRIES), &[(4, 50), (9, 200)]);
    assert!((1..1024 + 250).all(|end| is_damaged(&log[..end])));
}

#[test]
fn corrupt_entry_or_header_is_damaged() {
    for (at, bytes) in [
        (0, &b"XKLO"[..]),
        (0, &[0; 20]),
        (4, &[0, 0, 0, 2]),
        (1124, &[0; 4]),
        (1124, &[0xf0; 4]),
        (1124, &[0x7f; 4]),
        (1128, &[0x80]),
    ] {
        let mut log = unsealed(&ENTRIES);
        log[at..at + bytes.len()].copy_from_slice(bytes);
        assert!(is_damaged(&log), "{at} {bytes:?}");
    }
}

#[test]
fn direct_log_skips_padding_and_unwritten_space() {
    // The first flush leaves only 2 bytes of padding.
    let mut log = unsealed(&[(-1, 3068), (4, 4090)]);
    log.resize(8192, 0xf0);
    log.extend(entry(9, 96));
    log.resize(12_288, 0xf0);
    log.resize(65_536, 0);
    assert_eq!(read(&log), (LogState::Unsealed, vec![(4, 4094), (9, 100)]));
    log[8192..8196].fill(0xf0);
    assert!(is_damaged(&log));
}

#[test]
fn only_an_entirely_unwritten_file_is_empty() {
    let mut log = vec![0; 65_536];
    assert_eq!([read(&log), read(&[])], [(LogState::Unsealed, vec![]), (LogState::Unsealed, vec![])]);
    log[60_000] = 1;
    assert!(is_damaged(&log));
}
