//! The two spellings of the end of a Pulsar ledger.

use trimtab_events::{LastLedger, Position};
use trimtab_target_api::internal::respell;

use super::cases::{last, ledger, topic};
use super::generators::{DAY, MIB};

#[test]
fn end_of_a_ledger_is_the_same_position_after_its_trim() {
    let (list, at) =
        ([ledger(1, 10, MIB, DAY), ledger(5, 10, MIB, DAY), last(9)], |ledger, entry| Position { ledger, entry });
    for topic in [&list[..], &list[1..]].map(|list| topic(list, LastLedger::Open)) {
        assert_eq!([at(1, 9), at(5, -1), at(5, 0)].map(|at| respell(&topic, at)), [at(5, -1), at(5, -1), at(5, 0)]);
    }
}
