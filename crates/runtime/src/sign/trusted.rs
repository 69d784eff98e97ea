//! Verifies the signatures of events.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use nkeys::KeyPair;
use trimtab_events::Event;

use super::{SignError, leaf, merkle};

/// The size of the cache of verified roots. Exceeds the default number of outstanding decisions, counted in pages.
pub(super) const CACHED_ROOTS: usize = 64;

/// The public keys whose signatures are accepted.
#[derive(Debug, Clone, Default)]
pub struct Trusted {
    keys: BTreeMap<String, KeyPair>,
    /// A cache of verified roots, oldest first. One root covers up to a page of candidates, and their events arrive
    /// close together.
    pub(super) roots: Arc<Mutex<VecDeque<VerifiedRoot>>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct VerifiedRoot {
    root: merkle::Hash,
    signature: Vec<u8>,
    signer: String,
}

impl Trusted {
    /// Trusts the given public keys.
    ///
    /// # Errors
    /// If a key is invalid.
    pub fn new(keys: impl IntoIterator<Item = String>) -> Result<Trusted, SignError> {
        let pair = |key: String| match KeyPair::from_public_key(&key) {
            Ok(pair) => Ok((key, pair)),
            Err(e) => Err(SignError::Key(format!("{key:?}"), e.to_string())),
        };
        Ok(Trusted { keys: keys.into_iter().map(pair).collect::<Result<_, _>>()?, roots: Arc::default() })
    }

    /// Verifies that a trusted key signed exactly this event, alone or in a batch.
    ///
    /// # Errors
    /// If the event is unsigned, the signer is not trusted, or the signature or proof is invalid.
    pub fn check(&self, event: &Event) -> Result<(), SignError> {
        let rejected = |why: String| SignError::Unbelieved { id: event.id.clone(), why };
        let (Some(signer), Some(signature)) = (&event.signer, &event.signature) else {
            return Err(rejected("the event is not signed".to_owned()));
        };
        let Some(key) = self.keys.get(signer) else {
            return Err(rejected(format!("signer {signer} is not trusted here")));
        };
        let decode = |what: &str, text: &str| {
            BASE64.decode(text).map_err(|e| rejected(format!("the {what} is not valid base64: {e}")))
        };
        let signature = decode("signature", signature)?;
        let fits = |bytes: &[u8]| {
            key.verify(bytes, &signature).map_err(|_| rejected("the signature does not match".to_owned()))
        };
        let Some(proof) = &event.proof else { return fits(&event.signed_bytes()) };
        let proof = decode("proof", proof)?;
        let root = merkle::root_from_proof(leaf(event), &proof)
            .ok_or_else(|| rejected("the Merkle proof is malformed".to_owned()))?;
        // No code panics while it holds this lock.
        let roots = || self.roots.lock().unwrap_or_else(PoisonError::into_inner);
        if roots().iter().any(|seen| seen.root == root && seen.signature == signature && seen.signer == *signer) {
            return Ok(());
        }
        fits(&merkle::signed_root(&root))?;
        let mut roots = roots();
        if roots.len() >= CACHED_ROOTS {
            roots.pop_front();
        }
        roots.push_back(VerifiedRoot { root, signature, signer: signer.clone() });
        Ok(())
    }
}
