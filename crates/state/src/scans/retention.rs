//! Deletes the documents of old scans.

use std::collections::BTreeSet;

use futures::{StreamExt, TryStreamExt, stream};
use trimtab_bus::Expect;
use trimtab_events::Scope;
use trimtab_runtime::worker::Failure;
use uuid::Uuid;

use super::action_lists::LISTS;
use super::gate::{EXCLUSIONS, gate_key};
use super::recent::{RecentScan, RecentScans, ScanState, TargetScans};
use super::record::{RECORDS, ScanKind, scope_key};
use super::{BUCKET, Gate, LEADER_SILENCE_MS, decode};
use crate::documents::Listing;

/// The prefixes that a scan id follows. The gate is first, so that no decision outlives its limits. Those that the
/// released NATS permissions do not let a scanner delete are last.
const PREFIXES: [&str; 8] = ["gate/", RECORDS, LISTS, EXCLUSIONS, "progress/", "shards/", "tally/", "budget/"];

/// The most topic counts that are kept for `max_shrink`, beyond those of recent scans.
const MAX_TOPIC_COUNTS: usize = 500;
/// How long the documents of a plan outlast this scanner's `decision_valid`. The plan may have had a longer one.
const PLAN_MARGIN_MS: i64 = 30 * 24 * 3600 * 1000;
const CONCURRENT_DELETES: usize = 16;

/// Capacity for one class of scans. It always admits the first.
struct Window {
    scans: usize,
    bytes: u64,
}

impl Window {
    fn of(scans: usize) -> Window {
        Window { scans, bytes: 512 * 1024 }
    }

    fn admit(&mut self, scan: &RecentScan) -> bool {
        let fits = self.scans > 0 && self.bytes > 0;
        (self.scans, self.bytes) = (self.scans.saturating_sub(1), self.bytes.saturating_sub(scan.stored_bytes));
        fits
    }
}

/// Deletes what no decision, approval or recent scan needs.
pub struct Retention<'a> {
    pub of: TargetScans<'a>,
    pub now_ms: i64,
    /// How long a decision can be executed.
    pub valid_ms: i64,
}

impl Retention<'_> {
    /// Deletes the scans that are no longer recent. With `recheck`, also those that have finished since they were kept.
    pub async fn prune(&self, recheck: bool) -> Result<(), Failure> {
        let recent = self.of.update_approvals(self.now_ms).await?;
        let [mut replaced, mut full, mut partial] = [100, 30, 30].map(Window::of);
        // The follower has yet to read the gates of up to 16 scans.
        let mut followed = Window { scans: 20, bytes: u64::MAX };
        let settled = self.settled_fence(&recent).await?;
        let (mut deleted, mut unfinished) = (Vec::new(), Vec::new());
        for scan in recent.scans.iter().rev().filter(|scan| !scan.is_pinned()) {
            let window = match (scan.state, scan.kind) {
                (ScanState::Replaced, _) => &mut replaced,
                (_, ScanKind::Full) => &mut full,
                (_, ScanKind::Manual | ScanKind::Triggered) => &mut partial,
                (_, ScanKind::Followed) => &mut followed,
            };
            if window.admit(scan) || (scan.ended_ms..scan.keep_until_ms).contains(&self.now_ms) {
                continue;
            }
            if !(scan.is_outdated && scan.fence < settled) && self.is_unfinished(scan, recheck).await? {
                unfinished.push(scan)
            } else {
                deleted.push(scan)
            }
        }
        // Of several scans of a resource, the queue has the decision of the oldest.
        unfinished.sort_by_key(|scan| (std::cmp::Reverse(scan.runnable), scan.fence));
        let mut window = Window::of(400);
        deleted.extend(unfinished.extract_if(.., |scan| !window.admit(scan)));
        if deleted.is_empty() && unfinished.iter().all(|scan| scan.is_unfinished) {
            return Ok(());
        }
        let removed = self.of.update_recent(|recent| {
            let removed: Vec<_> = recent.scans.extract_if(.., |scan| deleted.contains(&&*scan)).collect();
            recent
                .scans
                .iter_mut()
                .for_each(|scan| scan.is_unfinished = unfinished.iter().any(|one| one.id == scan.id));
            removed
        });
        let removed = removed.await?;
        for prefix in PREFIXES {
            for scan in &removed {
                self.delete_part(prefix, scan.id).await?;
            }
        }
        Ok(())
    }

    /// The fencing token of a recent full scan whose decisions have all ended. It has done what earlier scans left.
    async fn settled_fence(&self, recent: &RecentScans) -> Result<u64, Failure> {
        let passed =
            recent.scans.iter().rev().filter(|scan| (scan.kind, scan.state) == (ScanKind::Full, ScanState::Passed));
        for scan in passed.take(2).filter(|scan| !scan.is_incomplete) {
            if scan.runnable == 0 || self.of.scans.results(scan.id).await?.decisions >= scan.runnable {
                return Ok(scan.fence);
            }
        }
        Ok(0)
    }

    async fn is_unfinished(&self, scan: &RecentScan, recheck: bool) -> Result<bool, Failure> {
        if scan.is_unfinished && !recheck {
            return Ok(true);
        }
        let results = if scan.runnable > 0 { self.of.scans.results(scan.id).await? } else { Default::default() };
        let has_failed = !scan.is_outdated && (scan.is_incomplete || results.unsuccessful > 0);
        Ok(has_failed
            || (results.decisions < scan.runnable && self.now_ms.saturating_sub(scan.ended_ms) <= self.valid_ms))
    }

    async fn delete_part(&self, prefix: &str, scan: Uuid) -> Result<(), Failure> {
        let key = format!("{prefix}{scan}");
        if ![LISTS, "shards/", "tally/"].contains(&prefix) {
            return self.delete(vec![key]).await;
        }
        let pages = self.of.scans.store.list(BUCKET, &format!("{key}/"), None, 1000).await?;
        self.delete(pages.into_iter().map(|page| page.key).collect()).await
    }

    async fn delete(&self, keys: Vec<String>) -> Result<(), Failure> {
        let store = &self.of.scans.store;
        let deletes = stream::iter(keys).map(|key| async move { store.delete(BUCKET, &key, Expect::Anything).await });
        Ok(deletes.buffer_unordered(CONCURRENT_DELETES).try_collect().await?)
    }

    /// Deletes the documents that no target lists: those of earlier releases, plans and interrupted scans.
    pub async fn sweep(&self) -> Result<(), Failure> {
        // A full bucket accepts a deletion only if that frees space, which one of a small document may not.
        let mut result = Ok(());
        for prefix in PREFIXES {
            result = result.and(self.sweep_prefix(prefix).await);
        }
        result.and(self.sweep_topic_counts().await)
    }

    /// The scans and the scopes that any target needs.
    async fn in_use(&self) -> Result<(BTreeSet<Uuid>, BTreeSet<String>), Failure> {
        let (scans, mut ids, mut scopes) = (self.of.scans, BTreeSet::new(), BTreeSet::new());
        for target in &scans.scanned_targets().await? {
            // In this order, a scan that ends meanwhile is in one of the two.
            ids.extend(scans.leader(target).await?.map(|leader| leader.scan.id));
            for scan in (TargetScans { scans, target }).recent().await?.scans {
                ids.insert(scan.id);
                scopes.insert(scan.scope);
            }
            ids.extend(scans.baseline(target).await?.map(|baseline| baseline.scan));
            scopes.insert(scope_key(target, &Scope::default()));
        }
        Ok((ids, scopes))
    }

    async fn sweep_prefix(&self, prefix: &str) -> Result<(), Failure> {
        let mut after = None;
        loop {
            let page = self.of.scans.store.list(BUCKET, prefix, after.as_deref(), 512).await?;
            let Some(last) = page.last() else { return Ok(()) };
            after = Some(last.key.clone());
            // Read after the page, so that it has every scan that wrote to the page.
            let (in_use, mut unused) = (self.in_use().await?.0, Vec::new());
            for document in page {
                let scan = document.key[prefix.len()..].split('/').next().and_then(|id| id.parse().ok());
                if let Some(scan) = scan.filter(|scan| !in_use.contains(scan))
                    && self.is_unused(prefix, scan, &in_use).await?
                {
                    unused.push(document.key);
                }
            }
            self.delete(unused).await?;
        }
    }

    async fn is_unused(&self, prefix: &str, scan: Uuid, in_use: &BTreeSet<Uuid>) -> Result<bool, Failure> {
        let (scans, created) = (self.of.scans, scan.get_timestamp().map(|at| at.to_unix().0.cast_signed() * 1000));
        let age_ms = created.map_or(0, |created_ms| self.now_ms.saturating_sub(created_ms));
        if age_ms > self.valid_ms.saturating_add(PLAN_MARGIN_MS) {
            return Ok(true);
        }
        let Some(stored) = scans.store.get(BUCKET, &gate_key(scan)).await? else {
            return Ok(match prefix {
                // `apply` has a budget without a gate, and an interrupted scan can be resumed.
                "budget/" | "progress/" | "shards/" | RECORDS | LISTS | EXCLUSIONS => age_ms > self.valid_ms,
                _ => true,
            });
        };
        let Ok(gate) = decode::<Gate>(&stored) else { return Ok(false) };
        if prefix != "gate/" || gate.is_of_plan() || in_use.contains(&gate.scan.id) {
            return Ok(false);
        }
        let is_copy = gate.scan.id != scan;
        Ok(is_copy
            || age_ms > self.valid_ms.saturating_mul(2)
            || (age_ms > LEADER_SILENCE_MS
                && (gate.closed().is_some() || scans.tally(scan).await?.outcomes() >= gate.proposed.acts)))
    }

    /// Each scope that was ever scanned has a count.
    async fn sweep_topic_counts(&self) -> Result<(), Failure> {
        let (in_use, mut counts) = (self.in_use().await?.1, Vec::new());
        let mut listing = Listing::new(self.of.scans.store.as_ref(), BUCKET, "last/", 256);
        while let Some(document) = listing.next().await? {
            let scope = &document.key["last/".len()..];
            if !scope.contains('/') && !in_use.contains(scope) && decode::<u64>(&document).is_ok() {
                counts.push((document.revision, document.key));
            }
        }
        counts.sort();
        self.delete(counts.into_iter().rev().skip(MAX_TOPIC_COUNTS).map(|(_, key)| key).collect()).await
    }
}
