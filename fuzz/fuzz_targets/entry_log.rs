//! Reads arbitrary bytes as a bookie's entry log. Reading never panics, and never reports more bytes than the file has.
#![no_main]

use std::io::Cursor;

use libfuzzer_sys::fuzz_target;
use trimtab_disk::{LogState, read_entry_log};

fuzz_target!(|data: &[u8]| {
    let log = read_entry_log(Cursor::new(data), data.len() as u64);
    let sizes: Vec<(i64, u64)> = log.ledgers.iter().collect();
    assert!(sizes.iter().all(|(id, bytes)| *id >= 0 && *bytes > 0));
    assert!(sizes.windows(2).all(|pair| pair[0].0 < pair[1].0));
    assert!(sizes.iter().map(|(_, bytes)| bytes).sum::<u64>() <= data.len().saturating_sub(1024) as u64);
    match log.state {
        LogState::Damaged(_) => assert!(sizes.is_empty()),
        LogState::Mapped => assert!(!sizes.is_empty()),
        // The forecast lists a log without ledgers for deletion, so foreign data must not look like one.
        _ => assert!(data.starts_with(b"BKLO") || data.iter().all(|byte| *byte == 0)),
    }
});
