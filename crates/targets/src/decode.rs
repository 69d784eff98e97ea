//! Helpers for decoding stored values.

use std::fmt::Display;

use trimtab_events::Evidence;
use trimtab_target_api::Undecodable;

pub(crate) fn undecodable(why: impl Display) -> Undecodable {
    Undecodable::new(why)
}

/// A value that cannot be decoded is unknown.
pub(crate) fn or_unknown<T>(decoded: Result<T, impl Display>) -> Evidence<T> {
    decoded.map_or_else(|e| Evidence::Unknown(e.to_string()), Evidence::Present)
}

/// Rejects a protobuf message that has a field number above `highest`.
pub(crate) fn only_fields(mut message: &[u8], highest: u32) -> Result<(), Undecodable> {
    use prost::encoding::{DecodeContext, decode_key, skip_field};
    while !message.is_empty() {
        let (tag, wire) = decode_key(&mut message).map_err(undecodable)?;
        if tag > highest {
            return Err(undecodable(format!("field {tag} is not known to this version and may reference ledgers")));
        }
        skip_field(wire, tag, &mut message, DecodeContext::default()).map_err(undecodable)?;
    }
    Ok(())
}
