//! The store on NATS. A bucket is a stream `KV_tt_<bucket>` with one message per key, which `nats kv` can read.
//!
//! This module uses plain publishes and reads. The KV API of `async-nats` drops the TTL on an update, so a lease
//! renewed through it would never expire.
//!
//! In subjects, a key's `/` becomes `.`, so that the server can filter by prefix. Its `.` becomes `=`, which is not
//! valid in a key. `nats kv ls` therefore shows `a/b.c` as `a.b=c`.

mod expiry;

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use async_nats::HeaderMap;
use async_nats::jetstream::stream::{Config, DiscardPolicy, RetentionPolicy, StorageType};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use self::expiry::ObservedLeases;
use super::connect::jitter;
use super::ensure::{SetupResult, ensure_stream};
use super::link::Link;
use super::options::{NatsOptions, NatsSettings, max_bytes};
use super::publish::Attempt;
use super::stored_message::StoredMessage;
use crate::error::{conflict, refused, unavailable};
use crate::internal::{PROTECTED, PROTECTION_RECORDS};
use crate::{BusError, Document, Expect, Lease, Result, Store, validate};

/// How long a write is retried after transient failures.
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);
/// The most attempts for a create or delete that races with other writers.
const MAX_ATTEMPTS: usize = 8;
/// The TTL of a tombstone. Only `nats kv watch` clients need tombstones.
const TOMBSTONE_TTL: Duration = Duration::from_secs(3600);
/// The TTL of the tombstones of leases and scan documents, of which every scan leaves several.
const BRIEF_TOMBSTONE_TTL: Duration = Duration::from_secs(1);
/// Concurrent document reads of a listing.
const CONCURRENT_READS: usize = 32;
/// The most keys that a listing holds in memory at a time.
const MAX_KEYS_PER_PAGE: usize = 1_000;
/// The header that identifies a write, so that it can be recognised if its acknowledgement is lost.
const WRITE_ID: &str = "Trimtab-Write";
const OPERATION: &str = "KV-Operation";
const TTL: &str = "Nats-TTL";
/// The bucket of leases.
pub(crate) const LEASES: &str = "lease";

/// A [`Store`] on NATS key-value buckets.
#[derive(Clone)]
pub struct KvStore {
    inner: Arc<Inner>,
}

struct Inner {
    link: Link,
    replicas: usize,
    bucket_bytes: u64,
    create: bool,
    /// The buckets that are known to exist.
    ready: Mutex<HashSet<String>>,
    leases: ObservedLeases,
}

/// The bucket whose stream has the documents of `bucket`, and the start of their names in it.
fn location_of(bucket: &str) -> (&str, &str) {
    // No valid key starts with this, so a listing of the protections skips the records, also in release 0.1.0.
    if bucket == PROTECTION_RECORDS { (PROTECTED, "=") } else { (bucket, "") }
}

fn stream_of(bucket: &str) -> String {
    format!("KV_tt_{}", location_of(bucket).0)
}

/// The subject of a validated key.
fn subject_of(bucket: &str, key: &str) -> String {
    let (bucket, prefix) = location_of(bucket);
    format!("$KV.tt_{bucket}.{prefix}{}", key.replace('.', "=").replace('/', "."))
}

/// The key of a subject, or `None` if it is not a valid trimtab key.
fn key_of(bucket: &str, subject: &str) -> Option<String> {
    let name = subject.strip_prefix("$KV.tt_")?.strip_prefix(bucket)?.strip_prefix('.')?;
    let key = name.replace('.', "/").replace('=', ".");
    validate::key(bucket, &key).is_ok().then_some(key)
}

/// The stream behind a bucket.
pub(crate) fn config(bucket: &str, replicas: usize, bytes: u64) -> Config {
    Config {
        name: stream_of(bucket),
        subjects: vec![format!("$KV.tt_{bucket}.>")],
        retention: RetentionPolicy::Limits,
        discard: DiscardPolicy::New,
        max_messages: -1,
        max_bytes: max_bytes(bytes),
        max_messages_per_subject: 1,
        storage: StorageType::File,
        num_replicas: replicas,
        allow_rollup: true,
        deny_delete: true,
        allow_message_ttl: true,
        duplicate_window: Duration::from_secs(120),
        // Revisions and fencing tokens are stream sequences. Starting them at the creation time keeps them increasing
        // if the stream is lost and recreated.
        first_sequence: Some(crate::wall_clock_ms().max(1).cast_unsigned()),
        ..Config::default()
    }
}

/// Formats a TTL in whole seconds, as the server requires. Rounds up, so that a lease never expires early.
fn ttl_text(ttl: Duration) -> String {
    let seconds = ttl.as_secs() + u64::from(ttl.subsec_nanos() > 0);
    format!("{}s", seconds.max(1))
}

/// Whether a message marks its key as deleted.
fn is_tombstone(stored: &StoredMessage) -> bool {
    matches!(stored.header(OPERATION), Some("DEL" | "PURGE")) || stored.header("Nats-Marker-Reason").is_some()
}

fn tombstone_headers(age: Duration) -> HeaderMap {
    let mut headers = ttl_headers(age);
    headers.insert(OPERATION, "PURGE");
    headers.insert("Nats-Rollup", "sub");
    headers
}

impl KvStore {
    /// Connects. If `options.create` is set, buckets are created on first use.
    ///
    /// # Errors
    /// As [`crate::JetStream::connect`].
    pub async fn connect(options: &NatsOptions) -> Result<KvStore> {
        KvStore::connect_with(&options.clone().into()).await
    }

    /// [`KvStore::connect`] with a domain, sizes or TLS-first.
    ///
    /// # Errors
    /// As [`crate::JetStream::connect`].
    pub async fn connect_with(settings: &NatsSettings) -> Result<KvStore> {
        Ok(KvStore::over(Link::connect(settings).await?, settings))
    }

    pub(crate) fn over(link: Link, settings: &NatsSettings) -> KvStore {
        let NatsOptions { replicas, create, .. } = settings.options;
        let bucket_bytes = settings.sizes.bucket;
        let (ready, leases) = Default::default();
        KvStore { inner: Arc::new(Inner { link, replicas, bucket_bytes, create, ready, leases }) }
    }

    /// The same store, except that access to a missing bucket fails and does not create it.
    #[must_use]
    pub fn without_creating_buckets(&self) -> KvStore {
        let Inner { ref link, replicas, bucket_bytes, .. } = *self.inner;
        let (ready, leases) = Default::default();
        KvStore { inner: Arc::new(Inner { link: link.clone(), replicas, bucket_bytes, create: false, ready, leases }) }
    }

    fn config(&self, bucket: &str) -> Config {
        config(bucket, self.inner.replicas, self.inner.bucket_bytes)
    }

    /// Creates these buckets and the lease bucket, for workers that lack the permission to create them.
    ///
    /// # Errors
    /// [`BusError::Refused`], with a list of differences, if an existing bucket has the wrong configuration.
    pub async fn setup(&self, buckets: &[&str]) -> Result<()> {
        Ok(self.ensure(buckets, true).await?)
    }

    /// Checks these buckets and the lease bucket without creating any.
    ///
    /// # Errors
    /// [`BusError::Refused`] if a bucket is missing or has the wrong configuration.
    pub async fn verify(&self, buckets: &[&str]) -> Result<()> {
        Ok(self.ensure(buckets, false).await?)
    }

    pub(super) async fn ensure(&self, buckets: &[&str], create: bool) -> SetupResult<()> {
        for bucket in buckets {
            validate::bucket(bucket)?;
        }
        for bucket in buckets.iter().chain([&LEASES]) {
            ensure_stream(&self.inner.link, &self.config(bucket), create, false).await?;
        }
        Ok(())
    }

    /// Creates the bucket if that is enabled. Otherwise no check is needed: access to a missing bucket fails by itself.
    async fn prepare(&self, bucket: &str) -> Result<()> {
        let bucket = location_of(bucket).0;
        if !self.inner.create || self.inner.ready.lock().contains(bucket) {
            return Ok(());
        }
        let link = &self.inner.link;
        link.creating(async { Ok(ensure_stream(link, &self.config(bucket), true, false).await?) }).await?;
        self.inner.ready.lock().insert(bucket.to_owned());
        Ok(())
    }

    async fn last(&self, bucket: &str, key: &str) -> Result<Option<StoredMessage>> {
        self.prepare(bucket).await?;
        let which = serde_json::json!({ "last_by_subj": subject_of(bucket, key) });
        let what = format!("read document {bucket}/{key}");
        let found = self.inner.link.get_message(&what, &stream_of(bucket), &which).await;
        if found.is_err() {
            // The bucket may have been deleted. The next access checks and recreates it.
            self.inner.ready.lock().remove(location_of(bucket).0);
        }
        found
    }

    /// Writes a key, if `expected` is `None` or equals the key's last sequence. Returns the new revision if so.
    async fn write(
        &self,
        bucket: &str,
        key: &str,
        mut headers: HeaderMap,
        value: Bytes,
        expected: Option<u64>,
    ) -> Result<Option<u64>> {
        self.prepare(bucket).await?;
        let what = || format!("write document {bucket}/{key}");
        let write_id = uuid::Uuid::now_v7().to_string();
        headers.insert(WRITE_ID, write_id.as_str());
        if let Some(expected) = expected {
            headers.insert(async_nats::header::NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, expected.to_string());
        }
        let subject = self.inner.link.write_subject(subject_of(bucket, key));
        let deadline = Instant::now() + RETRY_TIMEOUT;
        let mut delay = Duration::from_millis(50);
        let mut may_be_stored = false;
        loop {
            match self.inner.link.attempt(&subject, headers.clone(), value.clone()).await {
                Attempt::Stored { sequence, .. } => return Ok(Some(sequence)),
                Attempt::WrongSequence => {
                    // The conflict may be with an earlier attempt of this write whose acknowledgement was lost.
                    let found = if may_be_stored { self.last(bucket, key).await? } else { None };
                    let ours = found.filter(|found| found.header(WRITE_ID) == Some(write_id.as_str()));
                    return Ok(ours.map(|found| found.sequence));
                }
                Attempt::Full => return Err(BusError::Full { queue: stream_of(bucket) }),
                Attempt::Permanent(why) => return Err(refused(what(), why)),
                Attempt::Transient(why) => {
                    may_be_stored = true;
                    if Instant::now() >= deadline {
                        self.inner.ready.lock().remove(location_of(bucket).0);
                        return Err(unavailable(what(), why));
                    }
                    sleep(delay / 2 + jitter(delay / 2)).await;
                    delay = (delay * 2).min(Duration::from_secs(1));
                }
            }
        }
    }

    /// Whether this is a lease that the server should have removed by now.
    fn is_expired_lease(&self, bucket: &str, key: &str, found: &StoredMessage) -> bool {
        let seconds = found.header(TTL).and_then(|ttl| ttl.strip_suffix('s')?.parse().ok());
        let Some(ttl) = seconds.filter(|_| bucket == LEASES).map(Duration::from_secs) else { return false };
        let expired = self.inner.leases.observe_expired(key, found.sequence, ttl);
        if expired {
            tracing::warn!(lease = key, ttl_s = ttl.as_secs(), "NATS did not expire the lease; taking it over");
        }
        expired
    }

    /// Writes a key that is absent, deleted or an expired lease. Returns `None` if the key exists.
    async fn create(&self, bucket: &str, key: &str, headers: HeaderMap, value: Bytes) -> Result<Option<u64>> {
        let mut expected = 0;
        for _ in 0..MAX_ATTEMPTS {
            if let Some(revision) = self.write(bucket, key, headers.clone(), value.clone(), Some(expected)).await? {
                return Ok(Some(revision));
            }
            expected = match self.last(bucket, key).await? {
                None => 0,
                Some(found) if is_tombstone(&found) || self.is_expired_lease(bucket, key, &found) => found.sequence,
                Some(_) => return Ok(None),
            };
        }
        Ok(None)
    }

    async fn remove(&self, bucket: &str, key: &str, expect: Expect) -> Result<()> {
        for _ in 0..MAX_ATTEMPTS {
            let found = self.last(bucket, key).await?.filter(|found| !is_tombstone(found));
            let found = found.map(|found| found.sequence);
            if !expect.holds(found) {
                return Err(conflict(bucket, key));
            }
            let Some(sequence) = found else { return Ok(()) };
            let ttl = if bucket == "scans" { BRIEF_TOMBSTONE_TTL } else { TOMBSTONE_TTL };
            match self.write(bucket, key, tombstone_headers(ttl), Bytes::new(), Some(sequence)).await? {
                Some(_) => return Ok(()),
                None if expect == Expect::Anything => {}
                None => return Err(conflict(bucket, key)),
            }
        }
        Err(unavailable(
            format!("delete document {bucket}/{key}"),
            format!("the document was modified concurrently in each of {MAX_ATTEMPTS} attempts"),
        ))
    }

    /// The first `most` keys with this prefix after `after`, including deleted ones. The server returns all keys under
    /// the prefix unordered, so the time depends on their number, and the memory only on `most`.
    async fn keys(&self, bucket: &str, prefix: &str, after: Option<&str>, most: usize) -> Result<BTreeSet<String>> {
        let whole_parts = prefix.rfind('/').map_or("", |end| &prefix[..=end]);
        let filter = subject_of(bucket, whole_parts) + ">";
        let what = format!("list documents of {bucket} with prefix {prefix:?}");
        let mut keys = BTreeSet::new();
        let is_wanted = |key: &String| key.starts_with(prefix) && after.is_none_or(|after| key.as_str() > after);
        let add = |subject: &str| {
            keys.extend(key_of(bucket, subject).filter(is_wanted));
            if keys.len() > most {
                keys.pop_last();
            }
        };
        self.inner.link.subjects(&what, &stream_of(bucket), &filter, add).await?;
        Ok(keys)
    }

    async fn list_documents(
        &self,
        bucket: &str,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<Document>> {
        self.prepare(bucket).await?;
        let mut after = after.map(str::to_owned);
        let mut documents = Vec::new();
        while documents.len() < limit {
            let most = (limit - documents.len()).saturating_add(CONCURRENT_READS).min(MAX_KEYS_PER_PAGE);
            let keys = self.keys(bucket, prefix, after.as_deref(), most).await?;
            let was_last = keys.len() < most;
            after = keys.last().cloned().or(after);
            let found: Vec<Option<Document>> = stream::iter(keys)
                .map(|key| async move { self.document(bucket, key).await })
                .buffered(CONCURRENT_READS)
                .try_collect()
                .await?;
            documents.extend(found.into_iter().flatten());
            if was_last {
                break;
            }
        }
        documents.truncate(limit);
        Ok(documents)
    }

    async fn document(&self, bucket: &str, key: String) -> Result<Option<Document>> {
        let found = self.last(bucket, &key).await?.filter(|found| !is_tombstone(found));
        Ok(found.map(|found| Document { key, value: found.payload, revision: found.sequence }))
    }
}

impl Store for KvStore {
    fn get<'a>(&'a self, bucket: &'a str, key: &'a str) -> BoxFuture<'a, Result<Option<Document>>> {
        Box::pin(async move {
            validate::document(bucket, key)?;
            self.document(bucket, key.to_owned()).await
        })
    }

    fn put<'a>(&'a self, bucket: &'a str, key: &'a str, value: &'a [u8], expect: Expect) -> BoxFuture<'a, Result<u64>> {
        Box::pin(async move {
            validate::document(bucket, key)?;
            validate::value(bucket, key, value)?;
            let value = Bytes::copy_from_slice(value);
            let expected = match expect {
                Expect::Absent => {
                    let created = self.create(bucket, key, HeaderMap::new(), value).await?;
                    return created.ok_or_else(|| conflict(bucket, key));
                }
                Expect::Anything => None,
                Expect::Revision(revision) => Some(revision),
            };
            self.write(bucket, key, HeaderMap::new(), value, expected).await?.ok_or_else(|| conflict(bucket, key))
        })
    }

    fn delete<'a>(&'a self, bucket: &'a str, key: &'a str, expect: Expect) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            validate::document(bucket, key)?;
            self.remove(bucket, key, expect).await
        })
    }

    fn list<'a>(
        &'a self,
        bucket: &'a str,
        prefix: &'a str,
        after: Option<&'a str>,
        limit: usize,
    ) -> BoxFuture<'a, Result<Vec<Document>>> {
        Box::pin(async move {
            validate::prefix(bucket, prefix)?;
            self.list_documents(bucket, prefix, after, limit).await
        })
    }

    fn acquire<'a>(&'a self, name: &'a str, holder: &'a str, ttl: Duration) -> BoxFuture<'a, Result<Option<Lease>>> {
        Box::pin(async move {
            validate::lease(name, holder)?;
            let granted =
                self.create(LEASES, name, ttl_headers(ttl), Bytes::copy_from_slice(holder.as_bytes())).await?;
            if granted.is_some() {
                self.inner.leases.forget(name);
            }
            Ok(granted.map(|fence| Lease { name: name.to_owned(), fence, revision: fence, ttl }))
        })
    }

    fn renew<'a>(&'a self, lease: &'a mut Lease, holder: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            validate::lease(&lease.name, holder)?;
            let value = Bytes::copy_from_slice(holder.as_bytes());
            let written = self.write(LEASES, &lease.name, ttl_headers(lease.ttl), value, Some(lease.revision)).await?;
            lease.revision = written.ok_or_else(|| conflict(LEASES, &lease.name))?;
            Ok(())
        })
    }

    fn release(&self, lease: Lease) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            validate::key(LEASES, &lease.name)?;
            // A sequence mismatch means that the lease was lost, and its new holder keeps it.
            self.write(LEASES, &lease.name, tombstone_headers(BRIEF_TOMBSTONE_TTL), Bytes::new(), Some(lease.revision))
                .await
                .map(drop)
        })
    }
}

fn ttl_headers(ttl: Duration) -> HeaderMap {
    let mut headers = HeaderMap::new();
    headers.insert(TTL, ttl_text(ttl));
    headers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_and_subjects_are_one_to_one() {
        for key in ["a", "a/b", "a.b", "a/b.c-d_e/F.0"] {
            assert_eq!(key_of("b", &subject_of("b", key)).as_deref(), Some(key));
        }
        assert_eq!(subject_of("b", "a/b.c"), "$KV.tt_b.a.b=c");
        assert_eq!(key_of("b", "$KV.tt_other.a"), None);
        assert_eq!(key_of("b", "$KV.tt_b.a b"), None);
    }

    #[test]
    fn ttl_is_rounded_up() {
        assert_eq!(ttl_text(Duration::ZERO), "1s");
        assert_eq!(ttl_text(Duration::from_millis(2_001)), "3s");
        assert_eq!(ttl_text(Duration::from_secs(60)), "60s");
    }
}
