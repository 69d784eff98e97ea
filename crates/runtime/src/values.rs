//! Parses moments, sizes and durations for the configuration file, flags, environment variables and forms.
//!
//! An error quotes the value and gives an example. The caller adds the key or flag.

use std::time::Duration;

use jiff::civil::{Date, Time};
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;
use jiff::{SignedDuration, Span, SpanRelativeTo, Timestamp};

pub mod field;

#[derive(Debug, thiserror::Error)]
enum TimeError {
    #[error("{0:?} is not a valid year-month-day date or time; write 2030-06-30 or 2030-06-30T08:00:00Z")]
    Invalid(String),
    #[error("{text:?} has no UTC offset; write {date}T{time}Z for UTC, or an offset as in {date}T{time}+02:00")]
    NoOffset { text: String, date: Date, time: Time },
}

/// Parses the end of a protection into milliseconds since 1970.
///
/// A date without a time lasts until that day has ended in every time zone: 12:00 UTC on the next day.
///
/// # Errors
/// When the text is neither a date nor a time with a UTC offset.
pub fn parse_until(text: &str) -> Result<i64, String> {
    parse_end(text).map(Timestamp::as_millisecond).map_err(|e| e.to_string())
}

fn parse_end(text: &str) -> Result<Timestamp, TimeError> {
    parse_timestamp(text, |date| {
        let end = start_of(date).and_then(|start| start.checked_add(SignedDuration::from_hours(36)));
        // 9999-12-31 is a common way to write "no end", and its end is out of range.
        end.or_else(|_| Timestamp::from_second(Timestamp::MAX.as_second()))
    })
}

/// Parses a point in time. A date without a time means 00:00 UTC.
pub fn parse_moment(text: &str) -> Result<Timestamp, String> {
    parse_timestamp(text, start_of).map_err(|e| e.to_string())
}

fn start_of(date: Date) -> Result<Timestamp, jiff::Error> {
    Offset::UTC.to_timestamp(date.into())
}

fn parse_timestamp(text: &str, of_date: fn(Date) -> Result<Timestamp, jiff::Error>) -> Result<Timestamp, TimeError> {
    let text = text.trim();
    if let Ok(exact) = text.parse() {
        return Ok(exact);
    }
    let invalid = || TimeError::Invalid(text.to_owned());
    let normal = text.replace(" UTC", "Z").replace('/', "-");
    let pieces = Pieces::parse(&normal).map_err(|_| invalid())?;
    let date = pieces.date();
    match (pieces.time(), pieces.offset()) {
        (None, _) => of_date(date).map_err(|_| invalid()),
        (Some(time), None) => Err(TimeError::NoOffset { text: text.to_owned(), date, time }),
        (Some(_), Some(_)) => normal.parse().map_err(|_| invalid()),
    }
}

/// Parses a size into bytes: `512`, `20Ki`, `100GiB`, `1.5 GB`.
pub fn parse_size(text: &str) -> Result<i64, String> {
    let text = text.trim();
    let invalid =
        || format!("{text:?} is not a size; write bytes or a number with a unit, such as 512, 10MiB or 1.5GB");
    let (digits, unit) = text.split_at(text.find(|c: char| !(c.is_ascii_digit() || c == '.')).unwrap_or(text.len()));
    let number: f64 = digits.parse().map_err(|_| invalid())?;
    let factor = match unit.trim().to_ascii_uppercase().as_str() {
        "" | "B" | "BYTE" | "BYTES" => 1,
        unit => {
            let (power, prefix) = (1..).zip("KMGTP".chars()).find(|(_, c)| unit.starts_with(*c)).ok_or_else(invalid)?;
            match &unit[1..] {
                "B" => 1000_u64.pow(power),
                "I" | "IB" => 1024_u64.pow(power),
                // Decimal in Kubernetes, but binary in pulsar-admin and the JVM.
                "" => {
                    return Err(format!(
                        "{text:?} is ambiguous; write {digits}{prefix}iB (binary) or {digits}{prefix}B (decimal)"
                    ));
                }
                _ => return Err(invalid()),
            }
        }
    };
    let bytes = number * factor as f64;
    if bytes < 9e18 { Ok(bytes as i64) } else { Err(format!("{text:?} is too large; write a size below 9000PB")) }
}

/// Parses a duration: `30d`, `30D`, `1h 30min`, `P30D`.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let text = text.trim();
    // Tried before case is folded, because `6M` is six months and `6m` six minutes.
    if let Ok(duration) = humantime::parse_duration(text) {
        return Ok(duration);
    }
    let error = |cause| format!("{text:?} {cause}; expected a time such as 30min, 24h, 30d, 6months or P30D");
    let parsed = if text.starts_with(['P', 'p']) {
        parse_iso_duration(text)
    } else if text.split(|c: char| !c.is_alphabetic()).any(|unit| unit == "M") {
        return Err(error("is ambiguous: M can mean minutes or months"));
    } else if text.parse::<u64>().is_ok() {
        return Err(error("has no unit"));
    } else {
        humantime::parse_duration(&text.to_ascii_lowercase()).ok()
    };
    parsed.ok_or_else(|| error("is not a duration"))
}

fn parse_iso_duration(text: &str) -> Option<Duration> {
    let span: Span = text.parse().ok()?;
    // Years and months have no fixed length. Use the same averages as `1y` and `1month`.
    let calendar = humantime::parse_duration(&format!("{}y {}M", span.get_years(), span.get_months())).ok()?;
    let rest = span.years(0).months(0).to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    calendar.checked_add(rest.try_into().ok()?)
}

/// The unit of a broker setting that is stored as a whole number, such as `default_retention_minutes`.
#[derive(Debug, Clone, Copy)]
pub enum Unit {
    /// Bytes.
    Bytes,
    /// Units of 1,048,576 bytes.
    Mebibytes,
    /// Milliseconds.
    Milliseconds,
    /// Seconds.
    Seconds,
    /// Minutes.
    Minutes,
}

/// Parses a plain number of `unit`, or converts a size or duration to it. A remainder is an error, since the
/// value must equal the broker's.
pub fn parse_count(text: &str, unit: Unit) -> Result<i64, String> {
    if let Ok(count) = text.trim().parse() {
        return Ok(count);
    }
    let bytes = || parse_size(text).map(|bytes| u128::from(bytes.unsigned_abs()));
    let nanos = || parse_duration(text).map(|duration| duration.as_nanos());
    let (amount, step, name) = match unit {
        Unit::Bytes => (bytes()?, 1, "bytes"),
        Unit::Mebibytes => (bytes()?, 1 << 20, "MiB"),
        Unit::Milliseconds => (nanos()?, 1_000_000, "milliseconds"),
        Unit::Seconds => (nanos()?, 1_000_000_000, "seconds"),
        Unit::Minutes => (nanos()?, 60_000_000_000, "minutes"),
    };
    let count = amount.div_ceil(step);
    if count * step != amount {
        return Err(format!("{text:?} is not a whole number of {name}; write the broker's value, such as {count}"));
    }
    i64::try_from(count).map_err(|_| format!("{text:?} is too large; write at most {} {name}", i64::MAX))
}

/// Formats a size for display, such as `1.5 GiB`.
pub fn show_bytes(bytes: i64) -> String {
    trimtab_events::internal::units::show_size(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_equal_their_plain_spelling() {
        for (text, plain) in [
            ("30D", "720h"),
            (" 30 Days ", "30d"),
            ("p30d", "30d"),
            ("P2W", "14d"),
            ("PT1H30M", "90min"),
            ("P1Y6M1D", "1y 6months 1d"),
            ("PT0.5S", "500ms"),
            ("6M", "6months"),
            ("6MIN", "6m"),
        ] {
            assert_eq!(parse_duration(text), Ok(humantime::parse_duration(plain).unwrap()), "{text}");
        }
        for text in ["", "30", "P", "-P1D", "-1d", "1H30M", "1Y6M", "1,5h", "01:30"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn sizes_distinguish_binary_and_decimal_units() {
        for (text, bytes) in [("20Ki", 20_480), ("20KB", 20_000), ("1 gib", 1 << 30), (".5kB", 500), ("1Pi", 1 << 50)] {
            assert_eq!(parse_size(text), Ok(bytes), "{text}");
        }
        for text in ["", "10G", "100m", "1,5GB", "1 000", "1Gbit", "1é", "GiB"] {
            assert!(parse_size(text).is_err(), "{text}");
        }
    }

    #[test]
    fn only_a_bare_date_is_extended() {
        for text in ["1970-01-01", " 1970/01/01 ", "1970-01-02 12:00 UTC", "1970-01-02T14:00:00+02:00"] {
            assert_eq!(parse_until(text), Ok(36 * 3_600_000), "{text}");
        }
        assert_eq!(parse_moment("1970-01-01"), Ok(Timestamp::UNIX_EPOCH));
        for text in ["", "2030", "2030-02-30", "01/02/2030", "30-06-30", "2030-06-30 08:00", "1901010100"] {
            assert!(parse_until(text).is_err(), "{text}");
        }
    }

    #[test]
    fn last_date_is_a_valid_end() {
        let end = Timestamp::from_millisecond(parse_until("9999-12-31").unwrap()).unwrap();
        assert!(end > parse_moment("9999-12-29").unwrap());
    }
}
