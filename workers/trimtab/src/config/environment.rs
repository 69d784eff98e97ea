//! The `TRIMTAB_` variables. Each takes effect or is named, except those that belong to Kubernetes or to tests.

use std::collections::BTreeMap;
use std::ffi::OsString;

use serde_json::{Number, Value};

use super::ConfigError;
use super::document::{Node, Origin, Shape, Table};
use super::key::{Key, Kind, resemblance};
use super::targets::{SECTION_KEYS, default_protections};

const PREFIX: &str = "TRIMTAB_";

/// Images often record their version in `TRIMTAB_VERSION`, so that variable is never an error.
const IMAGE_VERSION: &str = "VERSION";

/// The variables by name, without the prefix.
fn variables() -> BTreeMap<String, OsString> {
    let all = std::env::vars_os();
    let own = all.filter_map(|(name, value)| Some((name.to_string_lossy().strip_prefix(PREFIX)?.to_owned(), value)));
    own.filter(|(name, value)| !is_reserved(name) && !is_service_link(name, &value.to_string_lossy())).collect()
}

fn is_reserved(name: &str) -> bool {
    // Test builds inherit the seed of the test run, and the number of simulation seeds.
    name == "CONFIG" || name.starts_with("TEST_") || (cfg!(feature = "test-timers") && matches!(name, "SEED" | "SEEDS"))
}

/// Kubernetes sets these in every pod for each service called `trimtab` or `trimtab-…`.
fn is_service_link(name: &str, value: &str) -> bool {
    let words: Vec<&str> = name.split('_').collect();
    let has_protocol = ["tcp://", "udp://", "sctp://"].iter().any(|scheme| value.starts_with(scheme));
    words.ends_with(&["SERVICE", "HOST"])
        || (words.ends_with(&["PORT"]) && has_protocol)
        || words.windows(2).any(|pair| pair == ["SERVICE", "PORT"])
        || words.windows(3).any(|three| matches!(three, ["PORT", _, "TCP" | "UDP" | "SCTP"]))
}

fn is_settable(key: &Key) -> bool {
    let kind = if key.kind() == Kind::List { key.entry(0).kind() } else { key.kind() };
    kind != Kind::Table && !key.path.contains('[')
}

/// The path and kind of the key that a variable sets.
fn find_key(name: &str) -> Option<(Vec<String>, Kind)> {
    // `TRIMTAB_mode=apply` was ignored, and must not start to execute actions after an upgrade.
    if !name.contains("__") && name.contains(char::is_lowercase) {
        return None;
    }
    let mut path: Vec<String> = name.split("__").map(str::to_lowercase).collect();
    let mut start = 0;
    if path.len() > 2 && path[0] == "targets" {
        // A shell does not allow `-` in the name of a variable, and the name of a target has no `_`.
        (path[1], start) = (path[1].replace('_', "-"), 2);
        if path.len() == 3 && SECTION_KEYS.contains(&path[2].as_str()) {
            return Some((path, Kind::Text));
        }
    }
    let key = path[start..].iter().try_fold(Key::root(), |key, name| key.child(name)).filter(is_settable)?;
    Some((path, key.kind()))
}

/// Returns a warning for each variable that sets no key. Fails if one resembles a key or one of the `flags`.
pub(crate) fn check_variables(flags: fn() -> Vec<String>) -> Result<Vec<String>, ConfigError> {
    let check = |name: String| match suggest(&name, &flags()).filter(|_| name != IMAGE_VERSION) {
        Some(advice) => Err(ConfigError(format!("{PREFIX}{name} is not a setting; unset it, and {advice}"))),
        None => Ok(format!("{PREFIX}{name} is not a setting and is ignored")),
    };
    unknown_variables().map(check).collect()
}

/// For a program that embeds trimtab. It may show no warnings, and a variable such as `TRIMTAB_EXCLUDE` can be meant to
/// keep data.
pub(crate) fn refuse_unknown_variables() -> Result<(), ConfigError> {
    let Some(name) = unknown_variables().find(|name| name != IMAGE_VERSION) else { return Ok(()) };
    let advice = suggest(&name, &[]).unwrap_or_else(|| "use a configuration key or an argument instead".to_owned());
    Err(ConfigError(format!("{PREFIX}{name} is not a setting; unset it, and {advice}")))
}

fn unknown_variables() -> impl Iterator<Item = String> {
    variables().into_keys().filter(|name| find_key(name).is_none())
}

fn suggest(name: &str, flags: &[String]) -> Option<String> {
    let mut known = vec![
        ("config".to_owned(), format!("set {PREFIX}CONFIG")),
        ("config_file".to_owned(), format!("set {PREFIX}CONFIG")),
        ("config_path".to_owned(), format!("set {PREFIX}CONFIG")),
        ("dry_run".to_owned(), format!("set {PREFIX}MODE")),
    ];
    for key in Key::all() {
        let path = key.path.replace("[0]", "");
        let advice = match is_settable(&key) {
            true => format!("set {PREFIX}{}", path.replace('.', "__").to_uppercase()),
            false => format!("set {path} in the configuration file"),
        };
        let spellings = [&path, key.name()].into_iter().flat_map(|name| [name, name.trim_end_matches("_file")]);
        known.extend(spellings.map(|spelling| (spelling.to_owned(), advice.clone())));
    }
    known.extend(flags.iter().map(|flag| (flag.clone(), format!("give --{flag}"))));
    let similar = known.into_iter().filter_map(|(known, advice)| Some((resemblance(name, &known)?, advice)));
    let is_safety_setting =
        ["TARGETS_", "RULES_", "CAPS_", "LIMITS_", "PROTECT"].iter().any(|one| name.starts_with(one));
    similar.min_by_key(|one| one.0).map(|one| one.1).or_else(|| {
        let advice = format!("use a key that `trimtab config check` prints, as in {PREFIX}CAPS__MAX_ACTS");
        (name.contains("__") || is_safety_setting).then_some(advice)
    })
}

/// Applies the variables over the keys of the file.
pub(super) fn apply(root: &mut Table) -> Result<(), ConfigError> {
    check_variables(Vec::new)?;
    for (name, value) in variables() {
        let Some((path, kind)) = find_key(&name) else { continue };
        let origin = Origin::Variable(format!("{PREFIX}{name}"));
        let text = value.to_str().ok_or_else(|| origin.error("the value is not UTF-8; correct or unset it"))?;
        if path == ["protect"] {
            root.entry("protect".to_owned()).or_insert_with(default_protections);
        }
        insert(root, &path, parse_value(text, kind, &origin));
    }
    Ok(())
}

/// Where the file has a value of the wrong shape, that value stays, and is reported later.
fn insert(table: &mut Table, path: &[String], node: Node) {
    let Some((name, rest)) = path.split_first() else { return };
    if !rest.is_empty() {
        let section = Node { shape: Shape::Table(Table::new()), origin: node.origin.clone() };
        if let Shape::Table(section) = &mut table.entry(name.clone()).or_insert(section).shape {
            insert(section, rest, node);
        }
    } else if let Some(old) = table.get_mut(name).filter(|_| name == "protect") {
        // A variable cannot remove a protection.
        if let (Shape::List(old), Shape::List(new)) = (&mut old.shape, node.shape) {
            old.extend(new);
        }
    } else {
        table.insert(name.clone(), node);
    }
}

/// Text that does not fit the key stays text, and is reported later.
fn parse_value(text: &str, kind: Kind, origin: &Origin) -> Node {
    let shape = match (kind, text.trim().to_ascii_lowercase().as_str()) {
        (Kind::List, _) if !["[\"", "['", "[]", "[ "].iter().any(|start| text.starts_with(start)) => {
            Shape::List(split_list(text).map(|entry| parse_value(entry, Kind::Text, origin)).collect())
        }
        (Kind::Boolean, "true" | "yes" | "on" | "1") => Shape::Scalar(true.into()),
        (Kind::Boolean, "false" | "no" | "off" | "0") => Shape::Scalar(false.into()),
        (Kind::Integer | Kind::Number | Kind::Count | Kind::Size, digits) => {
            let number = digits.parse().ok().or_else(|| Number::from_f64(digits.parse().ok()?));
            Shape::Scalar(number.map_or_else(|| text.into(), Value::Number))
        }
        _ => Shape::Scalar(text.into()),
    };
    Node { shape, origin: origin.clone() }
}

/// Splits at line ends and at the commas outside a glob's `{a,b}`.
fn split_list(text: &str) -> impl Iterator<Item = &str> {
    let mut depth = 0;
    let separates = move |c| {
        depth += i32::from(c == '{') - i32::from(c == '}');
        c == '\n' || (c == ',' && depth <= 0)
    };
    text.split(separates).map(str::trim).filter(|entry| !entry.is_empty())
}
