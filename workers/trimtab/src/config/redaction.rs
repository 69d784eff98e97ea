//! Keeps the secrets in addresses out of printed configurations and parse errors.
//!
//! The released sections store addresses as plain strings, and their serialisation must load again. They are therefore
//! wrapped in [`SecretUrl`] here, wherever a configuration is shown.

use std::fmt;

use trimtab_events::secret::SecretUrl;
use trimtab_runtime::config::redact;

use super::{HedwigConfig, JetStreamConfig, NatsConfig, NotifyConfig, PulsarConfig};

macro_rules! redacted_debug {
    ($($section:ident),*) => {$(
        impl fmt::Debug for $section {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                let mut value = serde_json::to_value(self).unwrap_or_default();
                redact(&mut value);
                write!(f, "{} {value}", stringify!($section))
            }
        }
    )*};
}

redacted_debug!(HedwigConfig, JetStreamConfig, NatsConfig, NotifyConfig, PulsarConfig);

/// Hides the addresses in a parser's message. Their key is unknown here, so each is treated as a webhook's.
pub(super) fn redact_parse_error(message: &str) -> String {
    let is_address = |text: &str| ["://", "@", "data:"].iter().any(|sign| text.contains(sign));
    let redact_line = |line: &str| match line.split_once(" | ") {
        // The TOML parser quotes the source after its line number.
        Some((number, source)) if is_address(source) => format!("{number} | (hidden: the line may contain a secret)"),
        _ => {
            let quoted = |(index, part): (usize, &str)| match index % 2 == 1 && is_address(part) {
                true => SecretUrl::webhook(part).to_string(),
                false => part.to_owned(),
            };
            line.split('"').enumerate().map(quoted).collect::<Vec<_>>().join("\"")
        }
    };
    message.split('\n').map(redact_line).collect::<Vec<_>>().join("\n")
}
