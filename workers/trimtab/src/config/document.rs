//! The keys as they were written, each with its origin. Variables and `[targets]` are merged in this form.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::rc::Rc;

use serde_json::{Number, Value};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::ConfigError;
use super::key::Key;

pub(super) type Table = BTreeMap<String, Node>;

#[derive(Clone)]
pub(super) struct Node {
    pub(super) shape: Shape,
    pub(super) origin: Origin,
}

#[derive(Clone)]
pub(super) enum Shape {
    Table(Table),
    List(Vec<Node>),
    Time(String),
    /// A string, number or boolean. Null stands for a number that no key can hold, such as `nan`.
    Scalar(Value),
}

#[derive(Clone)]
pub(super) enum Origin {
    Line(Rc<Path>, usize),
    Variable(String),
    Default,
}

impl Origin {
    pub(super) fn error(&self, why: impl fmt::Display) -> ConfigError {
        ConfigError(match self {
            Origin::Line(file, line) => format!("{} line {line}: {why}", file.display()),
            Origin::Variable(name) => format!("{name}: {why}"),
            Origin::Default => why.to_string(),
        })
    }
}

impl From<Shape> for Node {
    fn from(shape: Shape) -> Node {
        Node { shape, origin: Origin::Default }
    }
}

impl Node {
    pub(super) fn from_text(text: &str) -> Node {
        Shape::Scalar(text.into()).into()
    }

    pub(super) fn text(&self) -> Option<&str> {
        if let Shape::Scalar(value) = &self.shape { value.as_str() } else { None }
    }

    pub(super) fn table(&self) -> Option<&Table> {
        if let Shape::Table(table) = &self.shape { Some(table) } else { None }
    }

    pub(super) fn get(&self, name: &str) -> Option<&Node> {
        match &self.shape {
            Shape::List(list) => list.get(name.parse::<usize>().ok()?),
            _ => self.table()?.get(name),
        }
    }

    /// The node at a path such as `rules[0].ttl`, or its nearest parent that was written.
    pub(super) fn nearest(&self, path: &str) -> &Node {
        let mut names = path.split(['.', '[', ']']).filter(|name| !name.is_empty());
        names.try_fold(self, |node, name| node.get(name).ok_or(node)).unwrap_or_else(|parent| parent)
    }
}

/// Text from the configuration for a message, unless it could be a misplaced secret.
pub(super) fn quotable(text: &str) -> &str {
    let has_long_word = text.split(|c: char| !c.is_alphanumeric()).any(|word| word.len() > 20);
    if has_long_word || text.len() > 64 || text.contains(['@', '\n', '=']) || text.contains("://") {
        "***"
    } else {
        text
    }
}

/// Parses the text of a TOML file.
pub(super) fn parse(file: &Path, text: &str) -> Result<Table, ConfigError> {
    let source = Source { file: file.into(), text, newlines: text.match_indices('\n').map(|(at, _)| at).collect() };
    let table = DeTable::parse(text).map_err(|error| source.explain(&error))?;
    Ok(source.convert_table(table.get_ref()))
}

struct Source<'a> {
    file: Rc<Path>,
    text: &'a str,
    newlines: Vec<usize>,
}

impl Source<'_> {
    fn line_at(&self, offset: usize) -> usize {
        self.newlines.partition_point(|at| *at < offset) + 1
    }

    fn convert_table(&self, table: &DeTable<'_>) -> Table {
        table.iter().map(|(key, value)| (key.get_ref().to_string(), self.convert(value, key.span().start))).collect()
    }

    fn convert(&self, value: &Spanned<DeValue<'_>>, offset: usize) -> Node {
        let shape = match value.get_ref() {
            DeValue::Table(table) => Shape::Table(self.convert_table(table)),
            DeValue::Array(list) => Shape::List(list.iter().map(|one| self.convert(one, one.span().start)).collect()),
            DeValue::Datetime(time) => Shape::Time(time.to_string()),
            DeValue::String(text) => Shape::Scalar(text.as_ref().into()),
            DeValue::Boolean(flag) => Shape::Scalar((*flag).into()),
            DeValue::Float(number) => Shape::Scalar(number.as_str().parse::<f64>().ok().into()),
            DeValue::Integer(number) => {
                let number = i128::from_str_radix(number.as_str(), number.radix()).ok();
                Shape::Scalar(number.and_then(Number::from_i128).into())
            }
        };
        Node { shape, origin: Origin::Line(self.file.clone(), self.line_at(offset)) }
    }

    /// The line itself is never quoted, because it can contain a secret.
    fn explain(&self, error: &toml::de::Error) -> ConfigError {
        let number = self.line_at(error.span().map_or(0, |span| span.start));
        let line = self.text.lines().nth(number - 1).unwrap_or_default();
        let name = line.split(['=', ':']).next().unwrap_or_default().trim();
        let known = Key::all().into_iter().find(|key| key.path == name || key.name() == name);
        let advice = match known {
            _ if line.contains('\u{a0}') => "replace the no-break space (U+00A0) with a plain space".to_owned(),
            _ if line.contains(['“', '”', '‘', '’']) => "replace the typographic quotes with \"".to_owned(),
            Some(key) => format!("write the key once, as in {}", key.example()),
            None => "write each [section] once, and one key = \"value\" on each line".to_owned(),
        };
        Origin::Line(self.file.clone(), number).error(format!("invalid TOML: {}; {advice}", error.message()))
    }
}
