//! The format and the hash of one line of the audit log.

use serde::Serialize;
use sha2::{Digest, Sha256};

use super::{Record, RecordKind};

/// A borrowed [`Record`], for serialisation.
#[derive(Serialize)]
pub(super) struct Line<'a> {
    pub(super) seq: u64,
    pub(super) at_ms: i64,
    pub(super) kind: RecordKind,
    pub(super) id: &'a str,
    pub(super) subject: &'a str,
    pub(super) trace_id: &'a str,
    pub(super) body: &'a serde_json::Value,
}

pub(super) fn hash(head: &[u8; 32], line: &[u8]) -> [u8; 32] {
    Sha256::new().chain_update(head).chain_update(line).finalize().into()
}

/// Encodes bytes as lower-case hexadecimal digits.
pub fn hex(bytes: &[u8]) -> String {
    hex::encode(bytes)
}

#[derive(Debug, thiserror::Error)]
pub(super) enum LineError {
    #[error("the line is too short")]
    TooShort,
    #[error("the line has no hash")]
    NoHash,
    #[error("the hash is not lower-case hexadecimal")]
    InvalidHash,
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

/// Returns the record of a line, its stored hash, and the bytes that the hash covers.
pub(super) fn parse_line(line: &[u8]) -> Result<(Record, [u8; 32], &[u8]), LineError> {
    const TAIL: usize = ",\"hash\":\"\"}".len() + 64;
    let covered = line.len().checked_sub(TAIL).ok_or(LineError::TooShort)?;
    let (covered, tail) = line.split_at(covered);
    let digits = tail.strip_prefix(b",\"hash\":\"").and_then(|t| t.strip_suffix(b"\"}")).ok_or(LineError::NoHash)?;
    let mut found = [0; 32];
    // Upper case is rejected, because another spelling of the same hash is also a modification.
    if digits.iter().any(u8::is_ascii_uppercase) || hex::decode_to_slice(digits, &mut found).is_err() {
        return Err(LineError::InvalidHash);
    }
    let mut json = covered.to_vec();
    json.push(b'}');
    let record = serde_json::from_slice(&json)?;
    Ok((record, found, covered))
}
