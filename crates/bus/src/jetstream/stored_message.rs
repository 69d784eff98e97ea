//! Reads single messages from a stream.

use async_nats::jetstream::stream::RawMessage;
use base64::Engine as _;

use super::link::Link;
use crate::{BusError, Result};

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

impl Link {
    /// Reads from the stream leader. A direct get could be served by a lagging replica.
    pub(crate) async fn get_message(
        &self,
        what: &str,
        stream: &str,
        which: &serde_json::Value,
    ) -> Result<Option<StoredMessage>> {
        match self.api::<GetMessageReply>(what, &format!("STREAM.MSG.GET.{stream}"), which).await? {
            Ok(answer) => {
                decode_message(answer.message).map(Some).map_err(|why| BusError::Refused { what: what.to_owned(), why })
            }
            Err(error) if error.error_code().0 == MESSAGE_NOT_FOUND => Ok(None),
            Err(error) => Err(BusError::Refused { what: what.to_owned(), why: error.to_string() }),
        }
    }

    pub(super) async fn raw_message(&self, what: &str, stream: &str, sequence: u64) -> Result<Option<StoredMessage>> {
        self.get_message(what, stream, &serde_json::json!({ "seq": sequence })).await
    }
}

fn decode_message(message: RawMessage) -> std::result::Result<StoredMessage, String> {
    let decode = |text: &str| {
        let decoded = base64::engine::general_purpose::STANDARD.decode(text);
        decoded.map_err(|e| format!("message {} cannot be read: {e}", message.sequence))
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
