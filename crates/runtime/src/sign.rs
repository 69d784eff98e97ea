//! Ed25519 (nkeys) signatures on decisions and outcomes.
//!
//! NATS subject permissions cannot stop a forged decision, because a client can make the server publish to any reply
//! subject. An executor therefore accepts only decisions that a trusted decider signed.

mod batch;
mod merkle;
#[cfg(test)]
mod tests;
mod trusted;

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use nkeys::KeyPair;
use trimtab_events::Event;
use trimtab_events::internal::input::{Input, display_path};

pub use self::batch::BatchSigner;
pub use self::trusted::Trusted;
#[allow(deprecated, reason = "released name")]
pub use crate::compat::Desk;

/// A key is invalid, or signing or verification failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SignError {
    /// A seed or public key is invalid. Holds the key's description and the cause.
    #[error(
        "{0} is not a usable key: {1}; `trimtab keys new FILE` creates a seed, and `trimtab keys public FILE` prints its public key"
    )]
    Key(String, String),
    /// The task that was signing a batch stopped before it finished.
    #[error("the task that was signing a batch of events stopped")]
    Desk,
    /// The event is unsigned, its signature is invalid, or its signer is not trusted.
    #[error("event {id} failed verification: {why}")]
    Unbelieved {
        /// The id of the event.
        id: String,
        /// The cause.
        why: String,
    },
}

/// Signs events with a private key.
#[derive(Clone)]
pub struct Signer {
    pair: KeyPair,
    public: String,
}

impl Signer {
    fn of(pair: KeyPair) -> Signer {
        Signer { public: pair.public_key(), pair }
    }

    /// Generates a key that is never stored, for roles that run in the same process.
    pub fn ephemeral() -> Signer {
        Signer::of(KeyPair::new_user())
    }

    /// Reads a key from a seed file.
    ///
    /// # Errors
    /// If the file cannot be read or does not contain a seed.
    pub fn from_file(path: &Path) -> Result<Signer, SignError> {
        let bad = |why: String| SignError::Key(display_path(path), why);
        let text = Input::Secret.read_text(path).map_err(|e| bad(e.cause.to_string()))?;
        KeyPair::from_seed(text.trim()).map(Signer::of).map_err(|e| bad(e.to_string()))
    }

    /// Creates a key from its seed.
    ///
    /// # Errors
    /// If the seed is invalid.
    pub fn from_seed(seed: &str) -> Result<Signer, SignError> {
        let bad = |e: nkeys::error::Error| SignError::Key("the seed".to_owned(), e.to_string());
        KeyPair::from_seed(seed).map(Signer::of).map_err(bad)
    }

    /// The public key, for [`Trusted`].
    pub fn public_key(&self) -> String {
        self.public.clone()
    }

    /// The secret seed.
    ///
    /// # Errors
    /// Never for a key that this type created.
    pub fn seed(&self) -> Result<String, SignError> {
        self.pair.seed().map_err(|e| SignError::Key("the key".to_owned(), e.to_string()))
    }

    /// Signs an event.
    ///
    /// # Errors
    /// Never for a key that this type created.
    pub fn sign(&self, event: &mut Event) -> Result<(), SignError> {
        let signature = self.sign_bytes(&event.signed_bytes())?;
        event.signer = Some(self.public_key());
        event.signature = Some(signature);
        event.proof = None;
        Ok(())
    }

    /// Signs several events with one signature over the root of their Merkle tree. Each event carries the signature and
    /// its inclusion proof, so it can be verified on its own.
    ///
    /// # Errors
    /// Never for a key that this type created and fewer than 2^16 events.
    pub fn sign_all<'a>(&self, events: impl IntoIterator<Item = &'a mut Event>) -> Result<(), SignError> {
        let mut events: Vec<&mut Event> = events.into_iter().collect();
        if let [one] = events.as_mut_slice() {
            return self.sign(one);
        }
        let leaves = events.iter().map(|event| leaf(event)).collect();
        let Some((root, proofs)) = merkle::build(leaves) else { return Ok(()) };
        let signature = self.sign_bytes(&merkle::signed_root(&root))?;
        for (event, proof) in events.into_iter().zip(proofs) {
            event.signer = Some(self.public_key());
            event.signature = Some(signature.clone());
            event.proof = Some(BASE64.encode(proof));
        }
        Ok(())
    }

    fn sign_bytes(&self, bytes: &[u8]) -> Result<String, SignError> {
        let signature = self.pair.sign(bytes).map_err(|e| SignError::Key("the key".to_owned(), e.to_string()))?;
        Ok(BASE64.encode(signature))
    }
}

fn leaf(event: &Event) -> merkle::Hash {
    merkle::leaf(|to| event.feed_signed(to))
}
