//! Reads single messages and their subjects from a stream.

use std::collections::HashMap;

use async_nats::jetstream::stream::RawMessage;
use base64::Engine as _;

use super::link::{Link, refusal};
use crate::Result;
use crate::error::refused;

const MESSAGE_NOT_FOUND: u64 = 10_037;

/// A message read from a stream.
pub(crate) struct StoredMessage {
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) payload: Vec<u8>,
    pub(crate) sequence: u64,
}

impl StoredMessage {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(found, _)| found.eq_ignore_ascii_case(name)).map(|(_, value)| value.as_str())
    }
}

#[derive(serde::Deserialize)]
struct GetMessageReply {
    message: RawMessage,
}

#[derive(serde::Deserialize)]
struct SubjectsPage {
    #[serde(default)]
    total: usize,
    state: Subjects,
}

#[derive(serde::Deserialize)]
struct Subjects {
    subjects: Option<HashMap<String, u64>>,
}

impl Link {
    /// Reads from the stream leader. A direct get could be served by a lagging replica.
    pub(crate) async fn get_message(
        &self,
        what: &str,
        stream: &str,
        which: &serde_json::Value,
    ) -> Result<Option<StoredMessage>> {
        match self.api::<GetMessageReply>(what, &format!("STREAM.MSG.GET.{stream}"), which).await? {
            Ok(answer) => decode_message(what, answer.message).map(Some),
            Err(error) if error.error_code().0 == MESSAGE_NOT_FOUND => Ok(None),
            Err(error) => Err(refusal(what, &error)),
        }
    }

    /// Calls `each` with the subjects of a stream that match `filter`, in no particular order.
    pub(super) async fn subjects(
        &self,
        what: &str,
        stream: &str,
        filter: &str,
        mut each: impl FnMut(&str),
    ) -> Result<()> {
        let mut offset = 0;
        loop {
            let request = serde_json::json!({ "subjects_filter": filter, "offset": offset });
            let page: SubjectsPage = self.call(what, &format!("STREAM.INFO.{stream}"), &request).await?;
            let subjects = page.state.subjects.unwrap_or_default();
            subjects.keys().for_each(|subject| each(subject));
            offset += subjects.len();
            if subjects.is_empty() || offset >= page.total {
                return Ok(());
            }
        }
    }

    pub(super) async fn raw_message(&self, what: &str, stream: &str, sequence: u64) -> Result<Option<StoredMessage>> {
        self.get_message(what, stream, &serde_json::json!({ "seq": sequence })).await
    }
}

fn decode_message(what: &str, message: RawMessage) -> Result<StoredMessage> {
    let decode = |text: &str| {
        let decoded = base64::engine::general_purpose::STANDARD.decode(text);
        decoded.map_err(|e| refused(what, format!("message {} cannot be read: {e}", message.sequence)))
    };
    let headers = decode(message.headers.as_deref().unwrap_or_default())?;
    let headers = String::from_utf8_lossy(&headers)
        .split("\r\n")
        .skip(1)
        .filter_map(|line| line.split_once(':'))
        .map(|(name, value)| (name.to_owned(), value.trim().to_owned()))
        .collect();
    Ok(StoredMessage { headers, payload: decode(&message.payload)?, sequence: message.sequence })
}
