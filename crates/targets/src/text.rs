//! Helpers for messages.

use std::fmt::Display;

/// A count with its noun: "1 ledger", "2 ledgers".
pub(crate) fn counted<N: Display + PartialEq + From<u8>>(count: N, noun: &str) -> String {
    let suffix = if count == N::from(1) { "" } else { "s" };
    format!("{count} {noun}{suffix}")
}
