//! Builds the phrases that several commands print.

use std::fmt::Display;

/// A number with its noun: "1 ledger", "2 ledgers". The noun's plural must end in "s".
pub(crate) fn count(number: impl Display, noun: &str) -> String {
    let number = number.to_string();
    let suffix = if number == "1" { "" } else { "s" };
    format!("{number} {noun}{suffix}")
}

/// Removes a leading `CODE: ` from a reason's message, for output that prints the code itself. Some messages, including
/// those in audit logs of release 0.1.0, repeat their code, with hyphens or with spaces.
pub(crate) fn strip_code<'a>(code: &str, message: &'a str) -> &'a str {
    match message.split_once(": ") {
        Some((prefix, rest)) if prefix == code || prefix == code.replace('-', " ") => rest,
        _ => message,
    }
}

/// An error and its causes on one line. Omits a cause that an outer error already quotes.
pub(crate) fn describe_error(error: &anyhow::Error) -> String {
    let mut text = error.to_string();
    for cause in error.chain().skip(1).map(ToString::to_string) {
        if !text.contains(&cause) {
            text += &format!(": {cause}");
        }
    }
    text
}

/// Names the connected cluster, which is not the recorded one.
pub(crate) fn other_cluster(recorded: &str, current: &str) -> String {
    if recorded == current { "another cluster at the same address".to_owned() } else { format!("{current:?}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_is_singular() {
        assert_eq!([0, 1, 11].map(|number| count(number, "ledger")), ["0 ledgers", "1 ledger", "11 ledgers"]);
    }

    #[test]
    fn only_a_repeated_code_is_stripped() {
        assert_eq!(strip_code("loaded", "loaded: the broker trims it"), "the broker trims it");
        assert_eq!(strip_code("system-topic", "system topic: skipped"), "skipped");
        assert_eq!(strip_code("unknown", "unreadable: no position"), "unreadable: no position");
    }

    #[test]
    fn each_cause_is_printed_once() {
        let error = anyhow::anyhow!("disk full").context("cannot write: disk full").context("cannot save the plan");
        assert_eq!(describe_error(&error), "cannot save the plan: cannot write: disk full");
    }
}
