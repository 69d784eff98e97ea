//! The digest by which a script approves one plan.

use std::io::{self, Read, Write};

use sha2::{Digest, Sha256};

/// The SHA-256 hash of a plan file, in hexadecimal.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct PlanDigest(String);

impl PlanDigest {
    /// The number of digits that are shown, and that an approval must give.
    pub const SHORT_DIGITS: usize = 16;

    /// The first digits.
    pub fn short(&self) -> &str {
        &self.0[..Self::SHORT_DIGITS]
    }

    /// Whether `given` is this digest, or enough of its start.
    pub fn matches(&self, given: &str) -> bool {
        given.len() >= Self::SHORT_DIGITS && self.0.starts_with(&given.to_ascii_lowercase())
    }
}

/// Computes the digest of what is read or written.
pub struct Digesting<T>(T, Sha256);

impl<T> Digesting<T> {
    /// Wraps a reader or a writer.
    pub fn new(stream: T) -> Digesting<T> {
        Digesting(stream, Sha256::new())
    }

    /// The digest of everything that has passed.
    pub fn finish(self) -> PlanDigest {
        PlanDigest(hex::encode(self.1.finalize()))
    }
}

impl<T: Read> Read for Digesting<T> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.0.read(bytes).inspect(|length| self.1.update(&bytes[..*length]))
    }
}

impl<T: Write> Write for Digesting<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes).inspect(|length| self.1.update(&bytes[..*length]))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}
