//! Keeps the secrets in addresses out of printed configurations and parse errors.
//!
//! The released sections store addresses as plain strings, and their serialisation must load again. They are therefore
//! wrapped in [`SecretUrl`] here, wherever a configuration is shown.

use std::fmt;

use serde_json::Value;
use trimtab_events::secret::SecretUrl;

use super::{HedwigConfig, JetStreamConfig, NatsConfig, NotifyConfig, PulsarConfig, TelemetryConfig};

const ADDRESS_KEYS: [&str; 9] = [
    "url",
    "metadata",
    "configuration_metadata",
    "bookkeeper_metadata",
    "admin",
    "service",
    "issuer_url",
    "otlp_endpoint",
    "trace_link",
];

/// Masks the secrets in a serialised configuration or section.
pub(super) fn redact(value: &mut Value) {
    redact_under("", value);
}

fn redact_under(key: &str, value: &mut Value) {
    match value {
        Value::Object(table) => table.iter_mut().for_each(|(key, value)| redact_under(key, value)),
        Value::Array(list) => list.iter_mut().for_each(|value| redact_under(key, value)),
        Value::String(text) if key == "webhook" => *text = SecretUrl::webhook(&*text).to_string(),
        Value::String(text) if key == "otlp_endpoint" && text.contains('?') => {
            *text = SecretUrl::webhook(&*text).to_string()
        }
        Value::String(text) if ADDRESS_KEYS.contains(&key) => *text = SecretUrl::new(&*text).to_string(),
        _ => {}
    }
}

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

redacted_debug!(HedwigConfig, JetStreamConfig, NatsConfig, NotifyConfig, PulsarConfig, TelemetryConfig);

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
