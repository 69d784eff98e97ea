//! Reads, writes and lists the JSON documents of a store.

use serde::Serialize;
use serde::de::DeserializeOwned;
use trimtab_bus::{BusError, Document, Expect, Store};
use trimtab_runtime::worker::Failure;
use trimtab_target_api::Class;

/// The page size for listing documents.
const LIST_PAGE: usize = 1000;

type Result<T> = std::result::Result<T, Failure>;

pub(crate) fn bug(e: impl std::fmt::Display) -> Failure {
    Failure::new(Class::Bug, e)
}

pub(crate) fn too_many_conflicts(bucket: &str, key: &str) -> Failure {
    Failure::new(Class::Transient, format!("cannot update document {bucket}/{key}: too many concurrent changes"))
}

/// A document and its revision.
pub(crate) async fn get<T: DeserializeOwned>(store: &dyn Store, bucket: &str, key: &str) -> Result<Option<(T, u64)>> {
    let Some(document) = store.get(bucket, key).await? else { return Ok(None) };
    let damaged = |e| bug(format!("document {bucket}/{key} is damaged: {e}; remove it to continue"));
    Ok(Some((serde_json::from_slice(&document.value).map_err(damaged)?, document.revision)))
}

/// Writes a document. Fails if `expect` does not hold.
pub async fn put(store: &dyn Store, bucket: &str, key: &str, value: &impl Serialize, expect: Expect) -> Result<()> {
    Ok(store.put(bucket, key, &serde_json::to_vec(value).map_err(bug)?, expect).await.map(drop)?)
}

/// Writes a document if `expect` holds, and returns whether it did.
pub async fn put_if(store: &dyn Store, bucket: &str, key: &str, new: &impl Serialize, expect: Expect) -> Result<bool> {
    match store.put(bucket, key, &serde_json::to_vec(new).map_err(bug)?, expect).await {
        Err(BusError::Conflict { .. }) => Ok(false),
        written => Ok(written.map(|_| true)?),
    }
}

/// The key, revision and value of each document with this prefix.
pub(crate) async fn list_documents<T: DeserializeOwned>(
    store: &dyn Store,
    bucket: &str,
    prefix: &str,
) -> Result<Vec<(String, u64, T)>> {
    let (mut all, mut after) = (Vec::new(), None::<String>);
    loop {
        let documents = store.list(bucket, prefix, after.as_deref(), LIST_PAGE).await?;
        let more = documents.len() == LIST_PAGE;
        after = documents.last().map(|document| document.key.clone());
        for document in documents {
            match serde_json::from_slice(&document.value) {
                Ok(value) => all.push((document.key, document.revision, value)),
                Err(e) => return Err(bug(format!("document {bucket}/{} is damaged: {e}", document.key))),
            }
        }
        if !more {
            return Ok(all);
        }
    }
}

/// The documents with a prefix, in key order. Holds one page at a time.
pub struct Listing<'a> {
    store: &'a dyn Store,
    bucket: &'a str,
    prefix: &'a str,
    page_size: usize,
    page: std::vec::IntoIter<Document>,
    /// The next page starts after this key.
    pub(crate) after: Option<String>,
}

impl<'a> Listing<'a> {
    /// Sends no request.
    pub fn new(store: &'a dyn Store, bucket: &'a str, prefix: &'a str, page_size: usize) -> Listing<'a> {
        Listing { store, bucket, prefix, page_size, page: Default::default(), after: None }
    }

    /// The next document, if there is one.
    pub async fn next(&mut self) -> Result<Option<Document>> {
        if self.page.as_slice().is_empty() {
            self.page =
                self.store.list(self.bucket, self.prefix, self.after.as_deref(), self.page_size).await?.into_iter();
        }
        Ok(self.page.next().inspect(|document| self.after = Some(document.key.clone())))
    }
}
