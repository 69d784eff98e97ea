//! What each key accepts, according to the schema that is derived from [`ProcessConfig`].

use std::sync::LazyLock;

use schemars::generate::SchemaSettings;
use serde_json::Value;

use super::ProcessConfig;

pub(super) static SCHEMA: LazyLock<Value> = LazyLock::new(|| {
    let generator = SchemaSettings::default().with(|settings| settings.inline_subschemas = true).into_generator();
    generator.into_root_schema_for::<ProcessConfig>().to_value()
});

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Table,
    List,
    Boolean,
    Integer,
    Number,
    Text,
    Duration,
    Size,
    /// A number of the unit in the key's name, or text with another unit.
    Count,
    Time,
    Path,
    /// A path, a `file:` or `data:` URL, or JSON.
    PathOrUrl,
    /// A path if it ends in `.json`.
    NameOrPath,
}

/// A key, a section or an entry of a list.
#[derive(Clone)]
pub(super) struct Key {
    /// Such as `rules[0].ttl`. Empty for the top level.
    pub(super) path: String,
    schema: &'static Value,
}

impl Key {
    pub(super) fn root() -> Key {
        Key { path: String::new(), schema: &SCHEMA }
    }

    /// All keys and sections, those nearest to the top level first.
    pub(super) fn all() -> Vec<Key> {
        let (mut all, mut next) = (Key::root().children(), 0);
        while let Some(key) = all.get(next) {
            all.extend(if key.kind() == Kind::List { key.entry(0).children() } else { key.children() });
            next += 1;
        }
        all
    }

    pub(super) fn name(&self) -> &str {
        self.path.rsplit('.').next().and_then(|name| name.split('[').next()).unwrap_or_default()
    }

    pub(super) fn path_of(&self, name: &str) -> String {
        if self.path.is_empty() { name.to_owned() } else { format!("{}.{name}", self.path) }
    }

    pub(super) fn child(&self, name: &str) -> Option<Key> {
        let any = self.schema.get("additionalProperties").filter(|schema| schema.is_object());
        Some(Key { schema: self.schema["properties"].get(name).or(any)?, path: self.path_of(name) })
    }

    pub(super) fn children(&self) -> Vec<Key> {
        self.schema["properties"].as_object().into_iter().flatten().filter_map(|(name, _)| self.child(name)).collect()
    }

    pub(super) fn entry(&self, index: usize) -> Key {
        Key { path: format!("{}[{index}]", self.path), schema: &self.schema["items"] }
    }

    pub(super) fn choices(&self) -> Option<&'static Vec<Value>> {
        self.schema["enum"].as_array()
    }

    pub(super) fn kind(&self) -> Kind {
        // An optional key has the type `[T, "null"]`.
        let names = [&self.schema["x-type"], &self.schema["type"], &self.schema["type"][0]];
        match names.into_iter().find_map(Value::as_str).unwrap_or_default() {
            "object" => Kind::Table,
            "array" => Kind::List,
            "boolean" => Kind::Boolean,
            "integer" => Kind::Integer,
            "number" => Kind::Number,
            "duration" => Kind::Duration,
            "size" => Kind::Size,
            "integer or quantity" => Kind::Count,
            "date or time" => Kind::Time,
            "path" => Kind::Path,
            "path or URL" => Kind::PathOrUrl,
            "name or path" => Kind::NameOrPath,
            _ => Kind::Text,
        }
    }

    /// A line of TOML that sets the key.
    pub(super) fn example(&self) -> String {
        let section = self.path.split('[').next().unwrap_or_default();
        let is_entry = self.path.ends_with(']');
        let value = match (self.schema["x-example"].as_str(), self.kind()) {
            (Some(example), _) => example.to_owned(),
            (_, Kind::List) => return self.entry(0).example(),
            (_, Kind::Table) if is_entry => return format!("[[{section}]]"),
            (_, Kind::Table) => return format!("[{section}]"),
            _ if is_entry => r#"["first", "second"]"#.to_owned(),
            (_, Kind::Boolean) => "true".to_owned(),
            _ if !self.schema["default"].is_null() && self.schema["default"] != "" => {
                self.schema["default"].to_string()
            }
            (_, Kind::Integer | Kind::Count) => "5".to_owned(),
            (_, Kind::Number) => "0.5".to_owned(),
            (_, Kind::Duration) => r#""30d""#.to_owned(),
            (_, Kind::Size) => r#""10GiB""#.to_owned(),
            (_, Kind::Time) => "2030-06-30".to_owned(),
            (_, Kind::Path | Kind::PathOrUrl) => r#""/absolute/path""#.to_owned(),
            (_, Kind::Text | Kind::NameOrPath) => r#""text""#.to_owned(),
        };
        format!("{} = {value}", self.name())
    }
}

/// The number of typing errors between two names, if it is small. Case and separators do not count.
pub(super) fn resemblance(given: &str, known: &str) -> Option<usize> {
    let [given, known] = [given, known].map(|name| name.replace(['_', '-', '.'], "").to_lowercase());
    let allowed = (known.len() / 4).min(2);
    let distance = (given.len().abs_diff(known.len()) <= allowed).then(|| strsim::osa_distance(&given, &known));
    distance.filter(|distance| *distance <= allowed)
}
