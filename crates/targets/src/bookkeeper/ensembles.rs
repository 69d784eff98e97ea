//! Finds a bookie in the ensembles of a ledger.

use prost::Message;

use super::metadata::version;
use crate::Undecodable;

#[derive(Clone, PartialEq, Message)]
struct RawLedger {
    #[prost(message, repeated, tag = "6")]
    segments: Vec<RawSegment>,
}

#[derive(Clone, PartialEq, Message)]
struct RawSegment {
    #[prost(string, repeated, tag = "1")]
    bookies: Vec<String>,
}

/// Whether any ensemble in a ledger's metadata includes the bookie.
pub(super) fn includes_bookie(value: &[u8], bookie: &str) -> Result<bool, Undecodable> {
    match version(value)? {
        (b"3", body) => {
            let ledger = RawLedger::decode_length_delimited(body).map_err(Undecodable::new)?;
            Ok(ledger.segments.iter().flat_map(|segment| &segment.bookies).any(|member| member == bookie))
        }
        // Version 2 puts each member in quotes, and version 1 between tabs.
        (_, body) => Ok(body.split(|byte| b"\"\t\n".contains(byte)).any(|word| word == bookie.as_bytes())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_formats_match_whole_ids() {
        for body in ["1\n1\n1\n0\n0\tb1:3181\tb2:3181\n", "2\nsegment {\n  ensembleMember: \"b2:3181\"\n}\n"] {
            let value = format!("BookieMetadataFormatVersion\t{body}");
            assert_eq!(["b2:3181", "b2:318"].map(|id| includes_bookie(value.as_bytes(), id)), [Ok(true), Ok(false)]);
        }
    }
}
