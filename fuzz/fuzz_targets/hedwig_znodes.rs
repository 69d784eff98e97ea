//! Decodes arbitrary bytes as Hedwig's znode values. Decoding never panics, and its results are consistent.
#![no_main]

use libfuzzer_sys::fuzz_target;
use trimtab_targets::hedwig::znodes::{MAX_ID, MessageId, hub_info, hub_load, layout, ledger_ranges, subscription};

fuzz_target!(|data: &[u8]| {
    if let Ok(ranges) = ledger_ranges(data) {
        let mut previous_end = 0;
        for (index, range) in ranges.iter().enumerate() {
            assert!(range.end.is_some() || index + 1 == ranges.len());
            if let Some(end) = &range.end {
                assert!(end.local() > previous_end && end.local() <= MAX_ID);
                previous_end = end.local();
                let decoded = MessageId::decode(end.raw().clone()).expect("the ID was decoded before");
                assert_eq!(decoded.local(), end.local());
            }
        }
    }
    if let Ok(subscription) = subscription(data) {
        assert!(subscription.pointer <= MAX_ID && !data.is_empty());
    }
    if let Ok(info) = hub_info(data) {
        let decoded = info.address.to_string().parse();
        assert_eq!(decoded, Ok(info.address));
    }
    let _ = (hub_load(data), layout(data));
});
