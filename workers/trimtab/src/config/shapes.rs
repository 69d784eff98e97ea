//! Checks that each value has the shape of its key. Serde alone would accept a list for a table.

use serde_json::Value;

use super::document::{Node, Origin, Shape, quotable};
use super::key::{Key, Kind, resemblance};
use super::paths;
use super::validate::Invalid;

/// Converts a node to the value that serde reads. Paths become absolute.
pub(super) fn check(node: &Node, key: &Key) -> Result<Value, Invalid> {
    let path = &key.path;
    match (&node.shape, key.kind()) {
        (Shape::Table(table), Kind::Table) => {
            let check_key = |(name, node): (&String, &Node)| {
                let child = key.child(name).ok_or_else(|| unknown_key(key, name))?;
                Ok((name.clone(), check(node, &child)?))
            };
            table.iter().map(check_key).collect()
        }
        (Shape::List(list), Kind::List) => {
            list.iter().enumerate().map(|(at, one)| check(one, &key.entry(at))).collect()
        }
        (Shape::Time(text), Kind::Time) => Ok(text.as_str().into()),
        (Shape::Scalar(Value::String(text)), kind) if is_path(text, kind) => {
            let resolved = paths::resolve(text.as_ref(), &node.origin).map_err(|why| Invalid::of(path, why))?;
            serde_json::to_value(resolved).map_err(|_| Invalid::of(path, "is not UTF-8; give an absolute path that is"))
        }
        (Shape::Scalar(value @ Value::String(text)), Kind::Text) => match key.choices() {
            Some(choices) if !choices.contains(value) => {
                let choices = choices.iter().map(Value::to_string).collect::<Vec<_>>().join(" or ");
                Err(Invalid::of(path, format!("is {:?}; give {choices}", quotable(text))))
            }
            _ => Ok(value.clone()),
        },
        (Shape::Scalar(value), kind) => check_scalar(value, kind).ok_or_else(|| wrong_shape(node, key)),
        _ => Err(wrong_shape(node, key)),
    }
}

fn check_scalar(value: &Value, kind: Kind) -> Option<Value> {
    match (value, kind) {
        (Value::String(_), Kind::Table | Kind::List | Kind::Boolean | Kind::Integer | Kind::Number) => None,
        (Value::String(_), _) | (Value::Bool(_), Kind::Boolean) | (Value::Number(_), Kind::Number) => {
            Some(value.clone())
        }
        (Value::Number(_), Kind::Integer | Kind::Count) => whole_number(value),
        // Their parsers decide which numbers need a unit.
        (Value::Number(_), Kind::Duration | Kind::Size) => Some(whole_number(value)?.to_string().into()),
        _ => None,
    }
}

/// TOML reads `1e9` as a float.
fn whole_number(value: &Value) -> Option<Value> {
    match value.as_f64().filter(|_| value.is_f64()) {
        Some(float) => (float.fract() == 0.0 && float.abs() < 9e18).then(|| (float as i64).into()),
        None => Some(value.clone()),
    }
}

fn is_path(text: &str, kind: Kind) -> bool {
    !text.is_empty()
        && match kind {
            Kind::PathOrUrl => !["{", "data:", "file:"].iter().any(|start| text.trim_start().starts_with(start)),
            Kind::NameOrPath => text.to_ascii_lowercase().ends_with(".json"),
            other => other == Kind::Path,
        }
}

fn wrong_shape(node: &Node, key: &Key) -> Invalid {
    let found = match &node.shape {
        Shape::Table(_) => "a table",
        Shape::List(_) => "a list",
        Shape::Time(_) => "a date or time",
        Shape::Scalar(Value::String(_)) => "a string",
        Shape::Scalar(Value::Bool(_)) => "a boolean",
        Shape::Scalar(Value::Null) => "out of range",
        Shape::Scalar(number) if number.is_f64() => "a decimal number",
        Shape::Scalar(_) => "a number",
    };
    let expected = match key.kind() {
        Kind::Table => "a table",
        Kind::List => "a list",
        Kind::Boolean => "true or false",
        Kind::Integer | Kind::Count => "a whole number",
        Kind::Number => "a number",
        Kind::Duration => "a duration",
        Kind::Size => "a size",
        Kind::Time => "a date or time",
        Kind::Text | Kind::Path | Kind::PathOrUrl | Kind::NameOrPath => "a string",
    };
    if key.kind() == Kind::List && matches!(node.origin, Origin::Variable(_)) {
        return Invalid::of(&key.path, "takes no brackets or quotes in a variable; write first,second");
    }
    let mut why = format!("is {found}; write {expected}, as in {}", key.example());
    if key.path.ends_with("].protect") {
        why += ". Below [[rules]], the key belongs to that rule; move a list of names above the first table";
    }
    Invalid::of(&key.path, why)
}

fn unknown_key(parent: &Key, name: &str) -> Invalid {
    let siblings = parent.children();
    let similar = siblings.iter().filter_map(|key| Some((resemblance(name, key.name())?, key))).min_by_key(|one| one.0);
    let advice = match (Key::root().child(name), similar) {
        (Some(key), _) => format!("a top-level key such as {} belongs above the first table", key.example()),
        (_, Some((_, key))) => format!("did you mean {}?", key.example()),
        _ => format!("the keys here are {}", siblings.iter().map(Key::name).collect::<Vec<_>>().join(", ")),
    };
    Invalid::at(parent.path_of(name), format!("unknown key {}; {advice}", parent.path_of(quotable(name))))
}
