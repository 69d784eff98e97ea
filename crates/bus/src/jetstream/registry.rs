//! The targets whose scanners or executors have used this bus.
//!
//! They are one document, because executors may read and write the bucket but not list it.

use super::ensure;
use super::kv::KvStore;
use super::link::{Link, is_absent};
use super::options::NatsSettings;
use crate::error::refused;
use crate::{BusError, Expect, Result, Store};

const BUCKET: &str = "own";
const STREAM: &str = "KV_tt_own";
const KEY: &str = "bus/targets";

/// The registered targets, oldest first. Does not create the bucket.
pub(super) async fn read(link: &Link, settings: &NatsSettings) -> Result<Vec<String>> {
    if ensure::stream_info(link, STREAM).await?.is_err_and(|error| is_absent(&error)) {
        return Ok(Vec::new());
    }
    Ok(load(&KvStore::over(link.clone(), settings).without_creating_buckets()).await?.0)
}

/// Adds `targets`, and returns all registered targets, oldest first.
pub(super) async fn register(store: &KvStore, targets: &[String]) -> Result<Vec<String>> {
    loop {
        let (mut known, expect) = load(store).await?;
        let before = known.len();
        for target in targets {
            if !known.contains(target) {
                known.push(target.clone());
            }
        }
        if known.len() == before {
            return Ok(known);
        }
        match store.put(BUCKET, KEY, serde_json::json!(known).to_string().as_bytes(), expect).await {
            Err(BusError::Conflict { .. }) => {}
            written => return written.map(|_| known),
        }
    }
}

async fn load(store: &KvStore) -> Result<(Vec<String>, Expect)> {
    let Some(document) = store.get(BUCKET, KEY).await? else { return Ok((Vec::new(), Expect::Absent)) };
    let advice = "remove it with `nats kv del tt_own bus.targets` as the NATS admin user, and restart the scanners";
    let damaged =
        |e| refused("read the targets of the bus", format!("document {BUCKET}/{KEY} is damaged: {e}; {advice}"));
    let targets = serde_json::from_slice(&document.value).map_err(damaged)?;
    Ok((targets, Expect::Revision(document.revision)))
}
