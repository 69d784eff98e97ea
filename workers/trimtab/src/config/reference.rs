//! Generates `docs/configuration.md`.
//!
//! Keys, types and descriptions come from the JSON schema of [`ProcessConfig`], and therefore from its
//! doc comments. Defaults come from the serialised default configuration.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;
use trimtab_policy::{GRACE_S, PolicyConfig, SIGHTINGS};

use super::key::SCHEMA;
use super::{AccountSettings, OAuth2Config, ProcessConfig, ProtectText, RuleSettings, show_bytes};

const INTRODUCTION: &str = "\
# Configuration reference

<!-- Generated from the doc comments in workers/trimtab/src/config. Do not edit. -->

trimtab reads one TOML file, given by `--config` or `TRIMTAB_CONFIG`. `TRIMTAB_` environment variables override the
file, and flags override both. Unknown keys are errors. `trimtab config init FILE` writes a starting file, and
`trimtab config check` validates the configuration and prints it. For the formats of durations, sizes and paths, see
the [reference](reference.md#values).

The variable for a key in a section joins both names with two underscores: `TRIMTAB_LIMITS__METADATA_RATE` sets
`limits.metadata_rate`. See [environment variables](reference.md#environment-variables).

To work on several clusters, put the keys of each into a `[targets.NAME]` section; see
[several targets](operations.md#several-targets).
";

/// Stands in for the default of a key that must be set.
const REQUIRED: &str = "required";

/// Returns the configuration reference as a Markdown page.
pub fn reference() -> String {
    let mut page = INTRODUCTION.to_owned();
    for (path, section) in collect_sections() {
        page += &match (path.as_str(), section.is_array) {
            ("", _) => "\n## Top-level keys\n".to_owned(),
            (_, true) => format!("\n## `[[{path}]]`\n\n{}\n", section.description),
            (_, false) => format!("\n## `[{path}]`\n\n{}\n", section.description),
        };
        page += "\n| Key | Type | Default | Description |\n|---|---|---|---|\n";
        for (name, Key { type_name, default, description }) in section.keys {
            page += &format!("| `{name}` | {type_name} | {default} | {} |\n", description.replace('|', "\\|"));
        }
    }
    page
}

/// A TOML table, or an array of tables.
#[derive(Default)]
struct Section {
    description: String,
    is_array: bool,
    keys: BTreeMap<String, Key>,
}

struct Key {
    type_name: String,
    default: String,
    description: String,
}

/// All sections by their dotted path. The top level has the empty path.
fn collect_sections() -> BTreeMap<String, Section> {
    let mut sections = BTreeMap::new();
    add_properties(&mut sections, "", &SCHEMA, &default_values());
    sections
}

fn add_properties(sections: &mut BTreeMap<String, Section>, parent: &str, table: &Value, defaults: &Value) {
    for (name, property) in table["properties"].as_object().into_iter().flatten() {
        let path = if parent.is_empty() { name.clone() } else { format!("{parent}.{name}") };
        let description = property["description"].as_str().unwrap_or_default().replace('\n', " ");
        let element = property.get("items").unwrap_or(property);
        if element.get("properties").is_some() {
            let is_array = property.get("items").is_some();
            sections.entry(path.clone()).or_insert(Section { description, is_array, keys: BTreeMap::new() });
            add_properties(sections, &path, element, defaults);
            continue;
        }
        let (section, key) = path.rsplit_once('.').unwrap_or(("", &path));
        let type_name = describe_type(property);
        let default = describe_default(find_default(defaults, &path), &type_name);
        let row = Key { type_name, default, description };
        sections.entry(section.to_owned()).or_default().keys.insert(key.to_owned(), row);
    }
}

/// The default configuration, with one entry in each optional table and array of tables. Unset keys for which the
/// policy has a fixed default are given that value.
fn default_values() -> Value {
    let (mut config, policy) = (ProcessConfig::default(), PolicyConfig::default());
    let seconds = |count: i64| Some(Duration::from_secs(count.unsigned_abs()));
    config.protect = Some(policy.protect);
    config.decision_valid = seconds(policy.valid_s);
    config.pulsar.oauth2 = Some(OAuth2Config::default());
    config.jetstream.accounts.push(AccountSettings::default());
    config.rules.push(RuleSettings {
        protect: Some(ProtectText { by: REQUIRED.to_owned(), until: None }),
        sightings: Some(SIGHTINGS),
        grace: seconds(GRACE_S),
        ..RuleSettings::default()
    });
    serde_json::to_value(config).unwrap_or_default()
}

fn find_default<'a>(defaults: &'a Value, path: &str) -> &'a Value {
    path.split('.').fold(defaults, |table, name| &table.get(0).unwrap_or(table)[name])
}

fn describe_type(property: &Value) -> String {
    if let Some(name) = property["x-type"].as_str() {
        return name.to_owned();
    }
    if let Some(choices) = property["enum"].as_array() {
        return join_as_code(choices.iter().filter_map(Value::as_str));
    }
    // An optional key has the type `[T, "null"]`.
    match property["type"].as_str().or(property["type"][0].as_str()).unwrap_or_default() {
        "array" => format!("list of {}s", describe_type(&property["items"])),
        "object" => format!("table of {}s", describe_type(&property["additionalProperties"])),
        other => other.to_owned(),
    }
}

fn describe_default(value: &Value, type_name: &str) -> String {
    match (value, value.as_i64()) {
        (Value::Null, _) => "unset".to_owned(),
        (Value::String(text), _) if text.is_empty() => "unset".to_owned(),
        (Value::String(text), _) if text == REQUIRED => text.clone(),
        (_, Some(bytes)) if type_name == "size" => format!("`\"{}\"`", show_bytes(bytes)),
        (Value::Array(list), _) => format!("`[{}]`", list.iter().map(Value::to_string).collect::<Vec<_>>().join(", ")),
        _ => format!("`{value}`"),
    }
}

fn join_as_code(names: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
    names.into_iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn collect_paths(path: &str, value: &Value, paths: &mut BTreeSet<String>) {
        match value.get(0).unwrap_or(value).as_object().filter(|table| !table.is_empty()) {
            Some(table) => table.iter().for_each(|(key, value)| collect_paths(&format!("{path}.{key}"), value, paths)),
            None => drop(paths.insert(path.trim_start_matches('.').to_owned())),
        }
    }

    #[test]
    fn reference_has_exactly_the_keys_of_the_default_configuration() {
        let mut serialised = BTreeSet::new();
        collect_paths("", &default_values(), &mut serialised);
        let mut documented = BTreeSet::new();
        for (path, section) in collect_sections() {
            documented
                .extend(section.keys.keys().map(|key| format!("{path}.{key}").trim_start_matches('.').to_owned()));
        }
        assert_eq!(documented, serialised);
    }

    #[test]
    fn every_key_has_a_type_and_a_description() {
        for (path, section) in collect_sections() {
            assert!(path.is_empty() || !section.description.is_empty(), "{path}");
            for (name, key) in section.keys {
                assert!(!key.type_name.is_empty() && key.description.ends_with('.'), "{path}.{name}");
            }
        }
    }

    #[test]
    fn page_shows_types_choices_and_defaults() {
        let page = reference();
        for expected in [
            "## `[[jetstream.accounts]]`",
            "| `mode` | `dry-run`, `apply` | `\"dry-run\"` |",
            "| `profile` | `standard`, `small` | `\"standard\"` |",
            "| `max_bytes` | size | `\"1.0 TiB\"` |",
            "| `probe` | duration | `\"3s\"` |",
            "| `by` | string | required |",
            "| `credentials_file` | path or URL | unset |",
        ] {
            assert!(page.contains(expected), "{expected} is missing from:\n{page}");
        }
    }
}
