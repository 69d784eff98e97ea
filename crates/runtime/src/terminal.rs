//! Makes text safe to print. Names and messages come from servers and from other users, and a terminal would
//! interpret the control characters in them.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::io;

pub(crate) use trimtab_events::internal::changes_layout;
use trimtab_events::secret::redact_urls;

/// Escapes control and direction characters in JSON's notation, so that a JSON document keeps its value.
pub fn escape(text: &str) -> Cow<'_, str> {
    let is_unsafe = |c: char| (c.is_control() && c != '\n' && c != '\t') || changes_layout(c);
    if !text.contains(is_unsafe) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if is_unsafe(c) {
            // Writing to a string cannot fail.
            let _ = write!(escaped, "\\u{:04x}", u32::from(c));
        } else {
            escaped.push(c);
        }
    }
    Cow::Owned(escaped)
}

/// Escapes control characters and masks the credentials in URLs.
pub fn sanitize(text: &str) -> String {
    escape(&redact_urls(text)).into_owned()
}

/// Standard error for log records, each of which arrives in one write.
pub(crate) struct LogWriter;

impl io::Write for LogWriter {
    fn write(&mut self, record: &[u8]) -> io::Result<usize> {
        io::stderr().write_all(sanitize(&String::from_utf8_lossy(record)).as_bytes())?;
        Ok(record.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_json_keeps_its_value() {
        let value = serde_json::json!({ "name": "a\u{1b}[2J\u{9b}\u{7f}\\\u{85}ä" });
        let text = format!("{value:#}");
        let escaped = escape(&text);
        assert!(!escaped.contains(|c: char| c.is_control() && c != '\n'), "{escaped:?}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&escaped).unwrap(), value);
    }
}
