//! The unparsed body of an event.

use std::cell::RefCell;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

/// An event body as JSON text, kept byte for byte so that its signature can be verified.
///
/// Received text is not validated until [`Event::body`](crate::Event::body) parses it, because a separate syntax check
/// would take half as long as the parsing itself.
#[derive(Clone)]
pub struct Data {
    text: Box<str>,
    /// Whether the text is known to be valid JSON.
    json: bool,
}

/// The largest buffer that is kept for reuse.
const MAX_REUSED_BYTES: usize = 1024 * 1024;

thread_local! {
    /// A reused buffer for serialising bodies. Growing a new one each time costs more than the serialisation.
    static BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

impl Data {
    /// Wraps received text, which may not be JSON.
    pub(crate) fn unchecked(text: &str) -> Data {
        Data { text: text.into(), json: false }
    }

    /// Serialises a body.
    pub(crate) fn of(body: &impl Serialize) -> serde_json::Result<Data> {
        let mut bytes = BUFFER.take();
        bytes.clear();
        let written = serde_json::to_writer(&mut bytes, body)
            .and_then(|()| str::from_utf8(&bytes).map(Box::from).map_err(serde::ser::Error::custom));
        if bytes.capacity() <= MAX_REUSED_BYTES {
            BUFFER.set(bytes);
        }
        Ok(Data { text: written?, json: true })
    }

    /// The body's text.
    pub fn get(&self) -> &str {
        &self.text
    }

    /// The text, after checking that it is JSON. Invalid text must not be forwarded.
    pub(crate) fn json(&self) -> serde_json::Result<&str> {
        if self.json { Ok(&self.text) } else { serde_json::from_str::<&RawValue>(&self.text).map(RawValue::get) }
    }
}

impl From<Box<RawValue>> for Data {
    fn from(json: Box<RawValue>) -> Data {
        Data { text: json.into(), json: true }
    }
}

impl std::fmt::Debug for Data {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.get())
    }
}

impl Serialize for Data {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        serde_json::from_str::<&RawValue>(&self.text).map_err(serde::ser::Error::custom)?.serialize(to)
    }
}

impl<'de> Deserialize<'de> for Data {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Data, D::Error> {
        Box::<RawValue>::deserialize(from).map(Data::from)
    }
}
