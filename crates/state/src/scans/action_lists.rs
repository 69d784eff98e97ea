//! Stores the actions of a scan: by shard while it runs, and as one list if it is stopped.

use std::io::{Read, Write};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use serde::de::DeserializeOwned;
use trimtab_bus::{Document, Expect};
use trimtab_runtime::worker::Failure;
use trimtab_target_api::Class;
use uuid::Uuid;

use super::listed::ListedAction;
use super::{BUCKET, Scans};
use crate::documents::{Listing, bug};

/// The JSON in one page, before compression.
const PAGE_BYTES: usize = 256 * 1024;
const MAX_UNPACKED_BYTES: u64 = 16 << 20;

pub(super) const LISTS: &str = "last/actions/";

pub(super) fn pack(json: &[u8]) -> Result<Vec<u8>, Failure> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(json).and_then(|()| encoder.finish()).map_err(bug)
}

/// The JSON values in a compressed document.
pub(super) fn unpack<T: DeserializeOwned>(document: &Document) -> Result<Vec<T>, Failure> {
    let damaged = |e: std::io::Error| {
        Failure::new(Class::Invalid, format!("document {BUCKET}/{} is damaged: {e}; scan again", document.key))
    };
    let mut json = Vec::new();
    GzDecoder::new(&*document.value).take(MAX_UNPACKED_BYTES).read_to_end(&mut json).map_err(damaged)?;
    serde_json::Deserializer::from_slice(&json).into_iter().map(|value| value.map_err(|e| damaged(e.into()))).collect()
}

/// Reads and writes the lists of one scan.
pub struct ActionLists<'a>(pub &'a Scans, pub Uuid);

impl ActionLists<'_> {
    /// Deleted with the scan's list of shards.
    fn shard_prefix(&self) -> String {
        format!("shards/{}/actions/", self.1)
    }

    async fn write(&self, prefix: &str, actions: &[ListedAction]) -> Result<u32, Failure> {
        let (mut pages, mut json) = (0, Vec::new());
        for (index, action) in actions.iter().enumerate() {
            serde_json::to_writer(&mut json, action).map_err(bug)?;
            if json.len() >= PAGE_BYTES || index + 1 == actions.len() {
                let page = pack(&std::mem::take(&mut json))?;
                self.0.store.put(BUCKET, &format!("{prefix}/{pages}"), &page, Expect::Anything).await?;
                pages += 1;
            }
        }
        Ok(pages)
    }

    pub async fn write_shard(&self, index: u32, actions: &[ListedAction]) -> Result<(), Failure> {
        self.write(&format!("{}{index}", self.shard_prefix()), actions).await.map(drop)
    }

    /// The actions of all shards, by subject.
    pub async fn read_shards(&self) -> Result<Vec<ListedAction>, Failure> {
        let (prefix, mut actions) = (self.shard_prefix(), Vec::<ListedAction>::new());
        let mut listing = Listing::new(self.0.store.as_ref(), BUCKET, &prefix, 256);
        while let Some(page) = listing.next().await? {
            actions.extend(unpack(&page)?);
        }
        actions.sort_by(|a, b| a.subject.cmp(&b.subject));
        // A shard that was read twice can leave a page of the first pass.
        actions.dedup_by(|a, b| a.subject == b.subject);
        Ok(actions)
    }

    /// Returns the number of pages. `fence` keeps a leader that lost its lease from changing a reviewed list.
    pub async fn write_review(&self, fence: u64, actions: &[ListedAction]) -> Result<u32, Failure> {
        self.write(&format!("{LISTS}{}/{fence}", self.1), actions).await
    }

    /// `None` if the list has been deleted.
    pub(super) async fn read_review(&self, fence: u64, pages: u32) -> Result<Option<Vec<ListedAction>>, Failure> {
        let mut actions = Vec::new();
        for page in 0..pages {
            let key = format!("{LISTS}{}/{fence}/{page}", self.1);
            let Some(page) = self.0.store.get(BUCKET, &key).await? else { return Ok(None) };
            actions.extend(unpack(&page)?);
        }
        Ok(Some(actions))
    }
}
