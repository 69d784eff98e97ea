//! Compresses pages of candidates, which are repetitive, because a server copies every byte about a dozen times.
//!
//! A compressed message has the header `Content-Encoding: snappy` and holds one Snappy block, as in Prometheus remote
//! write. Other events and all dead letters stay readable with the NATS tools. Receivers accept both forms.

use std::cell::RefCell;

use bytes::Bytes;
use trimtab_events::{Event, Invalid, MAX_EVENT_BYTES};

use crate::Role;

/// The header that names the encoding.
pub(super) const ENCODING: &str = "Content-Encoding";
/// The only supported encoding.
pub(super) const SNAPPY: &str = "snappy";
/// Smaller events gain little from compression.
const MIN_COMPRESSED_BYTES: usize = 4 * 1024;

/// Reused per thread, because allocating buffers of this size costs more than the compression. Each grows to about the
/// size of the largest event.
struct Buffers {
    encoder: snap::raw::Encoder,
    text: Vec<u8>,
    compressed: Vec<u8>,
}

thread_local! {
    static BUFFERS: RefCell<Buffers> =
        RefCell::new(Buffers { encoder: snap::raw::Encoder::new(), text: Vec::new(), compressed: Vec::new() });
}

/// Serialises an event, and returns the payload and its encoding if it is compressed.
///
/// # Errors
/// If the event is too large.
pub(super) fn encode(role: Role, event: &Event) -> Result<(Bytes, Option<&'static str>), Invalid> {
    BUFFERS.with_borrow_mut(|Buffers { encoder, text, compressed }| {
        text.clear();
        event.write(text)?;
        if role == Role::Decider && text.len() >= MIN_COMPRESSED_BYTES {
            let most = snap::raw::max_compress_len(text.len());
            if compressed.len() < most {
                compressed.resize(most, 0);
            }
            match encoder.compress(text, compressed) {
                Ok(length) if length < text.len() => {
                    return Ok((Bytes::copy_from_slice(&compressed[..length]), Some(SNAPPY)));
                }
                // Send the event uncompressed if compression does not shrink it.
                Ok(_) | Err(_) => {}
            }
        }
        Ok((Bytes::copy_from_slice(text), None))
    })
}

/// Decompresses `payload` if necessary and passes it to `read`. A payload whose declared size exceeds
/// [`MAX_EVENT_BYTES`] is rejected without decompressing it.
pub(super) fn decode<T>(encoding: Option<&str>, payload: &[u8], read: impl FnOnce(&[u8]) -> T) -> Result<T, String> {
    match encoding {
        None => return Ok(read(payload)),
        Some(SNAPPY) => {}
        Some(other) => return Err(format!("unsupported {ENCODING} {other:?}; expected {SNAPPY}")),
    }
    let broken = |e: snap::Error| format!("the payload is not valid for {ENCODING} {SNAPPY}: {e}");
    let length = snap::raw::decompress_len(payload).map_err(broken)?;
    if length > MAX_EVENT_BYTES {
        return Err(format!("the decompressed payload would have {length} bytes; the limit is {MAX_EVENT_BYTES}"));
    }
    BUFFERS.with_borrow_mut(|Buffers { text, .. }| {
        if text.len() < length {
            text.resize(length, 0);
        }
        let length = snap::raw::Decoder::new().decompress(payload, text).map_err(broken)?;
        Ok(read(&text[..length]))
    })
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
        let why = decode(Some(SNAPPY), &much, |_| ()).expect_err("too much");
        assert!(why.contains("the limit is"), "{why}");
        // Earlier buffer content must not leak into a shorter result.
        let short = snap::raw::Encoder::new().compress_vec(b"{}").expect("small");
        assert_eq!(decode(Some(SNAPPY), &short, <[u8]>::to_vec), Ok(b"{}".to_vec()));
    }
}
