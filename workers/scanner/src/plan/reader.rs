//! Reads a plan file. Every field outside `annotations` may restrict the actions, so an unknown one is refused.

use std::path::{Path, PathBuf};

use serde::de::{Deserialize, Deserializer, Error, MapAccess, Visitor};
use serde_json::value::RawValue;
use trimtab_events::internal::FromJson;
use trimtab_events::internal::input::{Cause, Input, InputError};
use trimtab_events::{PLAN_FORMAT, PlanDocument, PlanItem};

/// Reads a plan from a file or a pipe.
pub fn read_plan(file: &Path) -> Result<PlanDocument, ReadError> {
    parse(&Input::Plan.read_text(file)?).map_err(|e| ReadError::Content(file.to_owned(), e))
}

/// A plan file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The file cannot be read as text.
    #[error(transparent)]
    File(#[from] InputError),
    /// The text is not a plan that this release can execute.
    #[error("{0} {1}")]
    Content(PathBuf, #[source] PlanError),
}

impl ReadError {
    /// Whether the content is at fault, and not the access to it.
    pub fn is_invalid(&self) -> bool {
        !matches!(self, ReadError::File(InputError { cause: Cause::Io(_), .. }))
    }
}

#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    #[error("is not a plan file: {0}; create one with `trimtab plan -o FILE`")]
    Syntax(#[from] serde_json::Error),
    #[error("is not a plan file: it has no format_version; create one with `trimtab plan -o FILE`")]
    NoFormat,
    #[error("is not a plan file: {0}; create one with `trimtab plan -o FILE`")]
    Invalid(#[source] InvalidPart),
    #[error("has plan format {0:?}, but this version reads format {PLAN_FORMAT}; create a new plan with this version")]
    OtherFormat(String),
    #[error(
        "has plan format {0:?}, with an addition to format {PLAN_FORMAT} that may restrict its actions ({1}); upgrade \
         trimtab, or create a new plan with this version"
    )]
    Newer(String, #[source] InvalidPart),
}

/// The header, or the item with this number, does not fit its type.
#[derive(Debug, thiserror::Error)]
pub struct InvalidPart {
    item: Option<usize>,
    source: serde_json::Error,
}

impl std::fmt::Display for InvalidPart {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.item.iter().try_for_each(|item| write!(f, "item {item}: "))?;
        // The position is within the part, and would mislead as one in the file.
        let position = format!(" at line {} column {}", self.source.line(), self.source.column());
        f.write_str(self.source.to_string().trim_end_matches(&position))
    }
}

fn parse(text: &str) -> Result<PlanDocument, PlanError> {
    let Parts { format, header, items } = serde_json::from_str(text)?;
    let format = format.ok_or(PlanError::NoFormat)?;
    let ((major, minor), (own_major, own_minor)) = (split_version(&format), split_version(PLAN_FORMAT));
    if major != own_major {
        return Err(PlanError::OtherFormat(format));
    }
    let invalid = |item, source| match minor > own_minor {
        true => PlanError::Newer(format.clone(), InvalidPart { item, source }),
        false => PlanError::Invalid(InvalidPart { item, source }),
    };
    let mut document = PlanDocument::from_json(&format!("{{{}}}", header.join(","))).map_err(|e| invalid(None, e))?;
    for (number, item) in (1..).zip(items) {
        document.plan.items.push(PlanItem::from_json(item.get()).map_err(|e| invalid(Some(number), e))?);
    }
    Ok(document)
}

fn split_version(version: &str) -> (&str, Option<u64>) {
    version.split_once('.').map_or((version, None), |(major, minor)| (major, minor.parse().ok()))
}

/// The undecoded parts of a plan. Decoding it whole would buffer every item, because [`PlanDocument`] is flattened.
#[derive(Default)]
struct Parts<'a> {
    format: Option<String>,
    /// Each field as `"name":value`, with `items` empty. Repeated fields stay, so that they are refused.
    header: Vec<String>,
    items: Vec<&'a RawValue>,
}

impl<'a> Deserialize<'a> for Parts<'a> {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Parts::default())
    }
}

impl<'a> Visitor<'a> for Parts<'a> {
    type Value = Self;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut fields: A) -> Result<Self, A::Error> {
        while let Some(name) = fields.next_key::<String>()? {
            let value = if name == "items" {
                self.items = fields.next_value()?;
                "[]"
            } else {
                fields.next_value::<&RawValue>()?.get()
            };
            if name == "format_version" {
                let not_text = |_| A::Error::custom("format_version must be a string");
                self.format = Some(serde_json::from_str(value).map_err(not_text)?);
            }
            self.header.push(format!("{}:{value}", serde_json::Value::String(name)));
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::fd::AsRawFd;

    use serde_json::{Value, json};

    use super::*;

    const RELEASED: &str = include_str!("../../../../schemas/examples/0.1.0/plan.json");

    fn plan_of_format(format: &str) -> Value {
        let mut plan: Value = serde_json::from_str(RELEASED).unwrap();
        plan["format_version"] = format.into();
        plan
    }

    #[test]
    fn released_plan_is_read_whole_from_a_pipe_with_a_byte_order_mark() {
        for text in [RELEASED, include_str!("../../../../schemas/examples/0.1.0/plan.accounting.json")] {
            let (reader, mut writer) = std::io::pipe().unwrap();
            std::thread::spawn(move || write!(writer, "\u{feff}{text}"));
            let read = read_plan(format!("/dev/fd/{}", reader.as_raw_fd()).as_ref()).unwrap();
            assert_eq!(read, PlanDocument::from_json(text).unwrap());
        }
    }

    #[test]
    fn newer_plan_is_read_only_if_its_additions_are_annotations() {
        let mut plan = plan_of_format("1.10");
        plan["annotations"] = json!({ "cost": { "per_month": 1.5 } });
        let items = parse(&plan.to_string()).unwrap().plan.items;
        let action = items.iter().position(|item| item.decision.is_some()).unwrap();
        for place in ["", "/scope", "/totals", "/items/0", &format!("/items/{action}/decision")] {
            let mut plan = plan.clone();
            plan.pointer_mut(place).unwrap()["only_at_night"] = true.into();
            let error = parse(&plan.to_string()).unwrap_err();
            assert!(matches!(error, PlanError::Newer(..)) && error.to_string().contains("only_at_night"), "{error}");
        }
        assert!(matches!(parse(&plan_of_format("2.0").to_string()), Err(PlanError::OtherFormat(_))));
    }

    #[test]
    fn damaged_plan_is_refused() {
        let with = |field: &str| RELEASED.replacen('{', &format!("{{{field},"), 1);
        let (half, twice) = (&RELEASED[..RELEASED.len() / 2], RELEASED.repeat(2));
        for text in ["", "[]", "{}", half, &twice, &with(r#""items":[]"#), &with(r#""scope":{"exclude":["a"]}"#)] {
            assert!(parse(text).unwrap_err().to_string().starts_with("is not a plan file"), "{text}");
        }
    }
}
