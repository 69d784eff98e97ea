//! Reads a plan file. Every field outside `annotations` may restrict the actions, so an unknown one is refused.

use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use trimtab_events::internal::FromJson;
use trimtab_events::internal::input::{Cause, Input, InputError};
use trimtab_events::{PLAN_FORMAT, PlanDocument, PlanItem};

use super::digest::{Digesting, PlanDigest};
use super::packed::PackedItems;

/// Reads a plan with all its items into memory.
pub fn read_plan(file: &Path) -> Result<PlanDocument, ReadError> {
    let file = PlanFile::read(file)?;
    let mut document = file.head()?;
    document.plan.items = file.items().collect::<Result<_, _>>()?;
    Ok(document)
}

/// The JSON of a plan file, whose items are decoded one at a time.
pub struct PlanFile {
    /// The file or pipe that was read.
    pub path: PathBuf,
    /// The digest of its content.
    pub digest: PlanDigest,
    parts: Parts,
}

impl PlanFile {
    /// Reads a file or a pipe to its end.
    pub fn read(path: &Path) -> Result<PlanFile, ReadError> {
        let split = |content: &mut dyn Read| {
            let mut content = Digesting::new(content);
            match serde_json::from_reader(BufReader::new(&mut content)) {
                Err(e) if e.is_io() => Err(io::Error::from(e)),
                parts => Ok(parts.map(|parts| PlanFile { path: path.to_owned(), digest: content.finish(), parts })),
            }
        };
        Input::Plan.stream(path, split)?.map_err(|e| ReadError::Content(path.to_owned(), e.into()))
    }

    /// The JSON object without its items.
    pub fn header(&self) -> String {
        format!("{{{}}}", self.parts.header.join(","))
    }

    /// The plan without its items.
    pub fn head(&self) -> Result<PlanDocument, ReadError> {
        let format = self.parts.format.as_ref().ok_or_else(|| self.error(PlanError::NoFormat))?;
        if split_version(format).0 != split_version(PLAN_FORMAT).0 {
            return Err(self.error(PlanError::OtherFormat(format.clone())));
        }
        PlanDocument::from_json(&self.header()).map_err(|e| self.invalid(None, e))
    }

    /// The items in the order of the file.
    pub fn items(&self) -> impl Iterator<Item = Result<PlanItem, ReadError>> {
        let numbered = (1..).zip(self.parts.items.iter());
        numbered.map(|(number, json)| PlanItem::from_json(&json).map_err(|e| self.invalid(Some(number), e)))
    }

    fn invalid(&self, item: Option<usize>, source: serde_json::Error) -> ReadError {
        self.error(match &self.parts.format {
            Some(format) if split_version(format).1 > split_version(PLAN_FORMAT).1 => {
                PlanError::Newer(format.clone(), InvalidPart { item, source })
            }
            _ => PlanError::Invalid(InvalidPart { item, source }),
        })
    }

    fn error(&self, error: PlanError) -> ReadError {
        ReadError::Content(self.path.clone(), error)
    }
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

fn split_version(version: &str) -> (&str, Option<u64>) {
    version.split_once('.').map_or((version, None), |(major, minor)| (major, minor.parse().ok()))
}

/// The undecoded parts of a plan. Decoding it whole would buffer every item, because [`PlanDocument`] is flattened.
#[derive(Default)]
struct Parts {
    format: Option<String>,
    /// Each field as `"name":value`, with `items` empty. Repeated fields stay, so that they are refused.
    header: Vec<String>,
    items: PackedItems,
}

impl<'a> Deserialize<'a> for Parts {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Parts::default())
    }
}

impl<'a> Visitor<'a> for Parts {
    type Value = Self;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut fields: A) -> Result<Self, A::Error> {
        while let Some(name) = fields.next_key::<String>()? {
            let value: Box<str> = if name == "items" {
                self.items = fields.next_value()?;
                "[]".into()
            } else {
                fields.next_value::<Box<RawValue>>()?.into()
            };
            if name == "format_version" {
                let not_text = |_| A::Error::custom("format_version must be a string");
                self.format = Some(serde_json::from_str(&value).map_err(not_text)?);
            }
            self.header.push(format!("{}:{value}", serde_json::Value::String(name)));
        }
        Ok(self)
    }
}

impl<'a> Deserialize<'a> for PackedItems {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(PackedItems::default())
    }
}

impl<'a> Visitor<'a> for PackedItems {
    type Value = Self;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a list of items")
    }

    fn visit_seq<A: SeqAccess<'a>>(mut self, mut items: A) -> Result<Self, A::Error> {
        while let Some(item) = items.next_element::<Box<RawValue>>()? {
            self.push(item.get());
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

    fn parse(content: &(impl AsRef<[u8]> + ?Sized)) -> Result<PlanDocument, PlanError> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, content).unwrap();
        read_plan(file.path()).map_err(|error| match error {
            ReadError::Content(_, error) => error,
            other => panic!("{other}"),
        })
    }

    #[test]
    fn utf16_with_windows_line_ends_gives_the_same_plan() {
        let text = format!("\u{feff}{}", RELEASED.replace('\n', "\r\n"));
        let utf16 = Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
        assert_eq!(parse(&utf16).unwrap(), parse(RELEASED).unwrap());
    }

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
