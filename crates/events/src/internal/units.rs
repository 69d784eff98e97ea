//! Sizes and durations in messages.

use super::count;

/// Formats a size, such as `1.5 GiB`.
pub fn show_size(bytes: impl Into<i128>) -> String {
    let (bytes, units) = (bytes.into(), ["B", "KiB", "MiB", "GiB", "TiB", "PiB"]);
    let (mut value, mut unit) = (bytes as f64, 0);
    while value >= 1024.0 && unit + 1 < units.len() {
        (value, unit) = (value / 1024.0, unit + 1);
    }
    if unit == 0 { format!("{bytes} B") } else { format!("{value:.1} {}", units[unit]) }
}

/// Formats a duration in its largest unit and the next one, rounded down, such as `1 day 12 hours`.
pub fn show_seconds(seconds: i64) -> String {
    let units = [(86_400, "day"), (3_600, "hour"), (60, "minute"), (1, "second")];
    let Some(&[(large, name), (small, next)]) = units.windows(2).find(|two| seconds >= two[0].0) else {
        return count(seconds, "second");
    };
    match seconds % large / small {
        0 => count(seconds / large, name),
        rest => format!("{} {}", count(seconds / large, name), count(rest, next)),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn durations_have_at_most_two_units() {
        let shown = [0, 61, 86_400, 129_659].map(super::show_seconds);
        assert_eq!(shown, ["0 seconds", "1 minute 1 second", "1 day", "1 day 12 hours"]);
    }
}
