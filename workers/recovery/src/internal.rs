//! Items for the `trimtab` program. They are unsupported and can change in any release.

use std::time::Instant;

use crate::SegmentVerifier;
use crate::offers::BUS_PAUSE;

/// Takes back all offered segments without waiting for their heartbeat timeouts, and pauses new offers.
pub fn take_back_offers(verifier: &SegmentVerifier) {
    let mut state = verifier.state.lock();
    state.bus_paused_until = Some(Instant::now() + BUS_PAUSE);
    state.offers.values_mut().for_each(|offer| offer.is_unreachable = true);
    verifier.changed.notify_all();
    verifier.bus_lost.notify_waiters();
}
