//! The timers that decide how soon one process takes over from another.
//!
//! They depend on each other, so they only change together. With the `test-timers` feature,
//! `TRIMTAB_TEST_TIMER_DIVISOR` divides all of them. Other builds do not read that variable.

use std::time::Duration;

/// How long the lease of a scan, a shard or a follower lasts without renewal.
pub fn lease() -> Duration {
    scaled(Duration::from_secs(30))
}

/// The value that a failover timer with this default has in this process.
pub fn scaled(default: Duration) -> Duration {
    default / divisor()
}

#[cfg(not(feature = "test-timers"))]
fn divisor() -> u32 {
    1
}

#[cfg(feature = "test-timers")]
fn divisor() -> u32 {
    static DIVISOR: std::sync::LazyLock<u32> = std::sync::LazyLock::new(|| {
        let Ok(text) = std::env::var("TRIMTAB_TEST_TIMER_DIVISOR") else { return 1 };
        // A lease below 5 s can expire just because the machine is busy.
        let valid = text.parse().ok().filter(|divisor| (1..=6).contains(divisor));
        valid.unwrap_or_else(|| panic!("TRIMTAB_TEST_TIMER_DIVISOR is {text:?}; set it to a number from 1 to 6"))
    });
    *DIVISOR
}
