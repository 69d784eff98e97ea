//! Resolves the `${provider:[path:]key}` placeholders of Kafka's built-in configuration providers.

use std::path::Path;

use super::Properties;
use crate::error::{Error, Result};

const PACKAGE: &str = "org.apache.kafka.common.config.provider.";

/// Replaces each placeholder in the value of `key`.
pub(super) fn resolve(key: &str, value: &str, properties: &Properties) -> Result<String> {
    let advice = "correct that, or give a copy of the file with the plain value";
    let invalid = |why: String| Error::setting(format!("{key}={value}"), format!("{why}; {advice}"));
    let mut resolved = String::new();
    let mut rest = value;
    while let Some((before, after)) = rest.split_once("${") {
        let (inner, after) = after.split_once('}').ok_or_else(|| invalid("a placeholder is not closed".into()))?;
        resolved.push_str(before);
        resolved.push_str(&look_up(inner, properties, invalid)?);
        rest = after;
    }
    Ok(resolved + rest)
}

fn look_up(placeholder: &str, properties: &Properties, invalid: impl Fn(String) -> Error) -> Result<String> {
    let (provider, rest) = placeholder
        .split_once(':')
        .ok_or_else(|| invalid(format!("${{{placeholder}}} names no configuration provider")))?;
    let (path, key) = rest.split_once(':').unwrap_or(("", rest));
    let is_listed =
        properties.get("config.providers").unwrap_or_default().split(',').any(|name| name.trim() == provider);
    let class =
        properties.get(&format!("config.providers.{provider}.class")).filter(|_| is_listed).ok_or_else(|| {
            invalid(format!(
                "the provider {provider} is not declared by config.providers and config.providers.{provider}.class"
            ))
        })?;
    match class.trim().strip_prefix(PACKAGE) {
        Some("EnvVarConfigProvider") if path.is_empty() => {
            std::env::var(key).map_err(|_| invalid(format!("the environment variable {key} is not set for trimtab")))
        }
        Some("EnvVarConfigProvider") => Err(invalid(format!("the provider {provider} takes no path"))),
        Some("FileConfigProvider") => {
            let file = Properties::read(Path::new(path)).map_err(|error| invalid(error.to_string()))?;
            file.get(key).map(str::to_owned).ok_or_else(|| invalid(format!("{path} has no key {key}")))
        }
        Some("DirectoryConfigProvider") => {
            let file = Path::new(path).join(key);
            let text = super::read_limited(&file).and_then(|bytes| std::io::read_to_string(bytes.as_slice()));
            text.map_err(|error| invalid(format!("cannot read {}: {error}", file.display())))
        }
        _ => Err(invalid(format!("trimtab cannot run the provider {provider} ({})", class.trim()))),
    }
}
