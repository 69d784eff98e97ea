//! The system clock.

/// The system time in milliseconds since the Unix epoch.
pub fn wall_clock_ms() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}
