//! Compresses pages of candidates, which are repetitive, so that the candidate queue needs less storage.
//!
//! A compressed message has the header `Content-Encoding: snappy` and holds one Snappy block, as in Prometheus remote
//! write. Other events and all dead letters stay readable with the NATS tools. Receivers accept both forms.

use async_nats::{HeaderName, HeaderValue};
use bytes::Bytes;
use trimtab_events::{Event, Invalid, MAX_EVENT_BYTES};

use crate::Role;

/// The header that names the encoding.
pub(super) const ENCODING: &str = "Content-Encoding";
/// The only supported encoding.
pub(super) const SNAPPY: &str = "snappy";
/// Smaller events gain little from compression.
const MIN_COMPRESSED_BYTES: usize = 4 * 1024;

/// Serialises an event, and returns the payload and its encoding if it is compressed.
///
/// # Errors
/// If the event is too large.
pub(super) fn encode(role: Role, event: &Event) -> Result<(Bytes, Option<&'static str>), Invalid> {
    let text = event.to_bytes()?;
    if role == Role::Decider
        && text.len() >= MIN_COMPRESSED_BYTES
        && let Ok(compressed) = snap::raw::Encoder::new().compress_vec(&text)
        && compressed.len() < text.len()
    {
        return Ok((compressed.into(), Some(SNAPPY)));
    }
    Ok((text.into(), None))
}

#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum DecodeError {
    #[error("unsupported {ENCODING} {0:?}; expected {SNAPPY}")]
    Encoding(String),
    #[error("the payload is not valid for {ENCODING} {SNAPPY}: {0}")]
    Snappy(#[from] snap::Error),
    #[error("the decompressed payload would have {0} bytes; the limit is {MAX_EVENT_BYTES}")]
    TooLarge(usize),
}

/// Decompresses `payload` if necessary and passes it to `read`. A payload whose declared size exceeds
/// [`MAX_EVENT_BYTES`] is rejected without decompressing it.
pub(super) fn decode<T>(encoding: Option<&str>, payload: &[u8], read: fn(&[u8]) -> T) -> Result<T, DecodeError> {
    match encoding {
        None => return Ok(read(payload)),
        Some(SNAPPY) => {}
        Some(other) => return Err(DecodeError::Encoding(other.to_owned())),
    }
    let length = snap::raw::decompress_len(payload)?;
    if length > MAX_EVENT_BYTES {
        return Err(DecodeError::TooLarge(length));
    }
    Ok(read(&snap::raw::Decoder::new().decompress_vec(payload)?))
}

pub(super) fn encoding_of(message: &async_nats::Message) -> Option<&str> {
    const NAME: HeaderName = HeaderName::from_static(ENCODING);
    message.headers.as_ref()?.get(NAME).map(HeaderValue::as_str)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conformance::event;

    fn event_of(role: Role, data: &str) -> Event {
        let data = serde_json::value::RawValue::from_string(data.to_owned()).expect("JSON");
        Event { data: data.into(), ..event(role, "1", "x") }
    }

    #[test]
    fn only_large_candidate_pages_are_compressed() {
        let data = format!("[{}{{}}]", r#"{"a candidate":1},"#.repeat(1_000));
        let page = event_of(Role::Decider, &data);
        let text = page.to_bytes().expect("small");
        let (compressed, encoding) = encode(Role::Decider, &page).expect("small");
        assert!(compressed.len() < text.len() / 10);
        assert_eq!(decode(encoding, &compressed, <[u8]>::to_vec), Ok(text));
        for (role, data) in [(Role::Executor, &*data), (Role::Decider, "{}")] {
            let event = event_of(role, data);
            let (same, encoding) = encode(role, &event).expect("small");
            assert_eq!((same.to_vec(), encoding), (event.to_bytes().expect("small"), None));
            assert_eq!(decode(encoding, &same, <[u8]>::to_vec), Ok(same.to_vec()));
        }
    }

    #[test]
    fn invalid_or_oversized_payloads_are_rejected() {
        let compressed = snap::raw::Encoder::new().compress_vec(&[7; 10_000]).expect("small");
        assert!(decode(Some("gzip"), &compressed, |_| ()).is_err());
        for end in 0..compressed.len() {
            assert!(decode(Some(SNAPPY), &compressed[..end], |_| ()).is_err(), "cut at {end}");
        }
        let much = snap::raw::Encoder::new().compress_vec(&vec![7; MAX_EVENT_BYTES + 1]).expect("small");
        let why = decode(Some(SNAPPY), &much, |_| ()).expect_err("too much").to_string();
        assert!(why.contains("the limit is"), "{why}");
    }
}
