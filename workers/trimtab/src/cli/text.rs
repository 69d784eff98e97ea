//! Builds the phrases that several commands print.

/// Removes a leading `CODE: ` from a reason's message, for output that prints the code itself. Some messages, including
/// those in audit logs of release 0.1.0, repeat their code, with hyphens or with spaces.
pub(crate) fn strip_code<'a>(code: &str, message: &'a str) -> &'a str {
    match message.split_once(": ") {
        Some((prefix, rest)) if prefix == code || prefix == code.replace('-', " ") => rest,
        _ => message,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_repeated_code_is_stripped() {
        assert_eq!(strip_code("loaded", "loaded: the broker trims it"), "the broker trims it");
        assert_eq!(strip_code("system-topic", "system topic: skipped"), "skipped");
        assert_eq!(strip_code("unknown", "unreadable: no position"), "unreadable: no position");
    }
}
