//! The unparsed body of an event.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// An event body as JSON text, kept byte for byte so that its signature can be verified.
#[derive(Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Data(Box<RawValue>);

impl Data {
    /// Serialises a body.
    pub(crate) fn of(body: &impl Serialize) -> serde_json::Result<Data> {
        serde_json::value::to_raw_value(body).map(Data)
    }

    /// The body's text.
    pub fn get(&self) -> &str {
        self.0.get()
    }
}

impl From<Box<RawValue>> for Data {
    fn from(json: Box<RawValue>) -> Data {
        Data(json)
    }
}

impl std::fmt::Debug for Data {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.get())
    }
}
