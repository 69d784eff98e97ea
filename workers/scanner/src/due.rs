//! The times at which topics need a new decision although their metadata has not changed.
//!
//! The store has one document of bounded size per shard. Scanners write it, and the follower reads it.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tracing::warn;
use trimtab_bus::internal::signed;
use trimtab_bus::{Expect, Store};
use trimtab_events::{Decision, LedgerCandidate, Scope, key_of};
use trimtab_policy::{Context, Policy, needs};
use trimtab_state::internal::{Listing, put, put_if};
use trimtab_target_api::Class;
use uuid::Uuid;

use trimtab_runtime::worker::Failure;
use trimtab_state::scans::BUCKET;

/// The most topics per shard that are listed with their due times.
const MAX_LISTED: usize = 4_000;
/// The most bytes in their names. This keeps a document well below the store's size limit.
const MAX_LISTED_BYTES: usize = 224 * 1024;
/// The most proposals per shard that are kept between two full scans.
const MAX_PROPOSALS: usize = 1_000;
/// The most bytes in the names of their topics.
const MAX_PROPOSAL_BYTES: usize = 64 * 1024;
/// The delay before an unreadable shard is due again. Doubles with each failure.
const RETRY_DELAY_MS: i64 = 10 * 60_000;
/// The most doublings, which turn 10 minutes into about 10 hours.
const MAX_DOUBLINGS: u32 = 6;

/// The stored document of a shard. Topic names omit `persistent://` and the shard.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct ShardDocument {
    target: String,
    shard: String,
    /// Due times in milliseconds since 1970, with their topics.
    due: BTreeSet<(i64, String)>,
    /// The earliest due time among the topics that did not fit into `due`.
    more_ms: Option<i64>,
    /// The actions that change-following scans have proposed since the last full scan.
    proposed: BTreeMap<String, Proposal>,
    /// The number of consecutive failures to read the shard.
    failures: u32,
}

/// The action that a scan proposed for a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Proposal {
    digest: String,
    scan: Uuid,
}

impl ShardDocument {
    fn first_ms(&self) -> Option<i64> {
        let listed = self.due.first().map(|(at, _)| *at);
        listed.into_iter().chain(self.more_ms).min()
    }

    /// The latest due time, or time of a proposal.
    fn last_ms(&self) -> Option<i64> {
        let proposed = self.proposed.values().filter_map(|proposal| proposal.scan.get_timestamp());
        let proposed = proposed.map(|at| signed(at.to_unix().0).saturating_mul(1000));
        proposed.chain(self.due.last().map(|(at, _)| *at)).chain(self.more_ms).max()
    }

    /// Replaces the due times of the topics in `names`.
    fn replace_due_times(&mut self, names: &HashSet<String>, new: impl Iterator<Item = (i64, String)>) {
        self.due.retain(|(_, name)| !names.contains(name));
        let mut bytes = self.due.iter().map(|(_, name)| json_size(name)).sum();
        new.for_each(|(at_ms, name)| self.add_due_time(at_ms, name, &mut bytes));
    }

    fn add_due_time(&mut self, at_ms: i64, name: String, bytes: &mut usize) {
        *bytes += json_size(&name);
        self.due.insert((at_ms, name));
        while self.due.len() > MAX_LISTED || *bytes > MAX_LISTED_BYTES {
            let Some((at_ms, name)) = self.due.pop_last() else { return };
            *bytes -= json_size(&name);
            self.more_ms = Some(self.more_ms.map_or(at_ms, |more| more.min(at_ms)));
        }
    }
}

/// The topics of a shard that are due.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct DueTopics {
    pub(crate) topics: Vec<String>,
    /// The whole shard is due, and `topics` is empty.
    pub(crate) whole: bool,
}

/// The due times of one target.
#[derive(Clone)]
pub(crate) struct DueIndex {
    store: Arc<dyn Store>,
    target: String,
}

impl DueIndex {
    pub(crate) fn new(store: Arc<dyn Store>, target: &str) -> DueIndex {
        DueIndex { store, target: target.to_owned() }
    }

    fn key(&self, shard: &str) -> String {
        format!("due/{}", key_of(&self.target, shard))
    }

    async fn read(&self, shard: &str) -> Result<(ShardDocument, Expect), Failure> {
        let key = self.key(shard);
        let fresh =
            || ShardDocument { target: self.target.clone(), shard: shard.to_owned(), ..ShardDocument::default() };
        let Some(document) = self.store.get(BUCKET, &key).await? else { return Ok((fresh(), Expect::Absent)) };
        let expect = Expect::Revision(document.revision);
        match serde_json::from_slice::<ShardDocument>(&document.value) {
            Ok(stored) if stored.target == self.target && stored.shard == shard => Ok((stored, expect)),
            // The next full scan rewrites the document. Until then, the whole shard is due.
            _ => {
                warn!(shard, key, "cannot decode the due times of a shard; treating the whole shard as due");
                Ok((ShardDocument { more_ms: Some(0), ..fresh() }, expect))
            }
        }
    }

    async fn update(&self, shard: &str, apply: impl Fn(&mut ShardDocument)) -> Result<(), Failure> {
        for _ in 0..100 {
            let (mut stored, expect) = self.read(shard).await?;
            apply(&mut stored);
            if put_if(self.store.as_ref(), BUCKET, &self.key(shard), &stored, expect).await? {
                return Ok(());
            }
        }
        Err(Failure::new(
            Class::Transient,
            format!("cannot update the due times of {shard}: too many concurrent writes"),
        ))
    }

    /// The earliest due time of each shard that has one.
    pub(crate) async fn earliest(&self) -> Result<BTreeMap<String, i64>, Failure> {
        let mut all = BTreeMap::new();
        // Use small pages, because a document may be large.
        let mut listing = Listing::new(self.store.as_ref(), BUCKET, "due/", 32);
        while let Some(document) = listing.next().await? {
            match serde_json::from_slice::<ShardDocument>(&document.value) {
                Ok(stored) if stored.target == self.target => {
                    all.extend(stored.first_ms().map(|at| (stored.shard, at)))
                }
                Ok(_) => {}
                Err(e) => warn!(key = document.key, error = %e, "cannot decode the due times of a shard"),
            }
        }
        Ok(all)
    }

    /// Deletes the documents whose due times and proposals all lie before `cutoff_ms`.
    pub(crate) async fn remove_before(&self, cutoff_ms: i64) -> Result<(), Failure> {
        let mut listing = Listing::new(self.store.as_ref(), BUCKET, "due/", 32);
        while let Some(document) = listing.next().await? {
            let stored = serde_json::from_slice::<ShardDocument>(&document.value);
            if stored.is_ok_and(|stored| stored.target == self.target && stored.last_ms() < Some(cutoff_ms)) {
                self.store.delete(BUCKET, &document.key, Expect::Revision(document.revision)).await?;
            }
        }
        Ok(())
    }

    /// The earliest due time of a shard.
    pub(crate) async fn first_ms(&self, shard: &str) -> Result<Option<i64>, Failure> {
        Ok(self.read(shard).await?.0.first_ms())
    }

    /// The topics of a shard that are due at `now_ms`.
    pub(crate) async fn due_topics(&self, shard: &str, now_ms: i64) -> Result<DueTopics, Failure> {
        let (stored, _) = self.read(shard).await?;
        if stored.more_ms.is_some_and(|more| more <= now_ms) {
            return Ok(DueTopics { topics: Vec::new(), whole: true });
        }
        let due = stored.due.iter().take_while(|(at, _)| *at <= now_ms);
        Ok(DueTopics { topics: due.map(|(_, name)| subject_of(shard, name)).collect(), whole: false })
    }

    /// Starts recording the due times that a scan finds in a shard. `None` if the scope selects topics by glob, because
    /// such a scan cannot tell which topics are gone. The stored times then stay unchanged.
    pub(crate) async fn begin(
        &self,
        shard: &str,
        scan: Uuid,
        scope: &Scope,
        follows: bool,
        until_ms: i64,
    ) -> Result<Option<DueRecorder>, Failure> {
        let Some(part) = ScannedPart::of(scope, shard) else { return Ok(None) };
        // Only one scan of a target runs at a time, so there is no concurrent writer.
        let proposed = if follows { self.read(shard).await?.0.proposed } else { BTreeMap::new() };
        let proposed_bytes = proposed.keys().map(|name| json_size(name)).sum();
        let recorded = ShardDocument {
            target: self.target.clone(),
            shard: shard.to_owned(),
            proposed,
            ..ShardDocument::default()
        };
        let index = self.clone();
        Ok(Some(DueRecorder {
            index,
            part,
            follows,
            scan,
            until_ms,
            recorded,
            listed_bytes: 0,
            proposed_bytes,
            full: false,
        }))
    }

    /// Records a failed read. The topics in the scope fall due again after a delay that doubles each time.
    pub(crate) async fn record_failure(&self, shard: &str, scope: &Scope, now_ms: i64) -> Result<(), Failure> {
        let part = ScannedPart::of(scope, shard);
        self.update(shard, |stored| {
            let at_ms = now_ms.saturating_add(RETRY_DELAY_MS << stored.failures.min(MAX_DOUBLINGS));
            stored.failures = stored.failures.saturating_add(1);
            match &part {
                Some(ScannedPart::Topics(names)) if !names.is_empty() => {
                    stored.replace_due_times(names, names.iter().map(|name| (at_ms, name.clone())));
                }
                Some(_) => stored.more_ms = Some(at_ms),
                None => {}
            }
        })
        .await
    }
}

/// An upper bound on the bytes of a name in JSON.
fn json_size(name: &str) -> usize {
    let escaped = |byte: u8| byte < 0x20 || byte == b'"' || byte == b'\\';
    name.bytes().map(|byte| if escaped(byte) { 6 } else { 1 }).sum()
}

fn subject_of(shard: &str, name: &str) -> String {
    format!("persistent://{shard}/{name}")
}

fn name_of<'a>(shard: &str, subject: &'a str) -> Option<&'a str> {
    subject.strip_prefix("persistent://")?.strip_prefix(shard)?.strip_prefix('/')
}

/// The part of a shard that a scan reads.
enum ScannedPart {
    Whole,
    /// The topics that the scope names, plus those that the scan finds.
    Topics(HashSet<String>),
}

impl ScannedPart {
    fn of(scope: &Scope, shard: &str) -> Option<ScannedPart> {
        if scope.whole_namespaces() {
            return Some(ScannedPart::Whole);
        }
        let named = scope.topic.is_some() || !scope.topics.is_empty();
        let by_name = named && scope.include.is_empty() && scope.exclude.is_empty();
        let names = scope.topics.iter().filter_map(|topic| {
            let topic = topic.strip_prefix("persistent://").unwrap_or(topic);
            Some(topic.strip_prefix(shard)?.strip_prefix('/')?.to_owned())
        });
        by_name.then(|| ScannedPart::Topics(names.collect()))
    }
}

/// Collects the due times and proposals of one shard during a scan.
pub(crate) struct DueRecorder {
    index: DueIndex,
    part: ScannedPart,
    follows: bool,
    /// Later due times are left to a later full scan.
    until_ms: i64,
    scan: Uuid,
    recorded: ShardDocument,
    listed_bytes: usize,
    proposed_bytes: usize,
    full: bool,
}

impl DueRecorder {
    /// Records a topic's due time and proposed action. Returns true if the action must be left to the next full scan:
    /// another change-following scan has proposed it already, or no more proposals can be stored.
    pub(crate) fn record_topic(
        &mut self,
        topic: &LedgerCandidate,
        decision: &Decision,
        policy: &Policy,
        context: &Context<'_>,
    ) -> bool {
        let Some(name) = name_of(&self.recorded.shard, &topic.subject) else { return false };
        if let Some(at_ms) = trimtab_policy::due(topic, policy, context, self.until_ms) {
            self.recorded.add_due_time(at_ms, name.to_owned(), &mut self.listed_bytes);
        }
        if let ScannedPart::Topics(names) = &mut self.part {
            names.insert(name.to_owned());
        }
        if !self.follows {
            return false;
        }
        if !decision.verdict.acts() {
            if self.recorded.proposed.remove(name).is_some() {
                self.proposed_bytes -= json_size(name);
            }
            return false;
        }
        let digest = digest_of(decision);
        if let Some(before) = self.recorded.proposed.get_mut(name) {
            // A scan that is retried after a crash must repeat its own proposals.
            let repeated = before.digest == digest && before.scan != self.scan;
            *before = Proposal { digest, scan: if repeated { before.scan } else { self.scan } };
            return repeated;
        }
        if self.recorded.proposed.len() >= MAX_PROPOSALS || self.proposed_bytes + json_size(name) > MAX_PROPOSAL_BYTES {
            if !std::mem::replace(&mut self.full, true) {
                let shard = &self.recorded.shard;
                warn!(shard, "too many actions are proposed in this shard; the rest is left to the next full scan");
            }
            return true;
        }
        self.proposed_bytes += json_size(name);
        self.recorded.proposed.insert(name.to_owned(), Proposal { digest, scan: self.scan });
        false
    }

    /// Schedules a rescan if the topic has aged since `started_ms`, and now needs metadata that the scan did not read.
    pub(crate) fn record_late_needs(
        &mut self,
        topic: &LedgerCandidate,
        policy: &Policy,
        context: &Context<'_>,
        started_ms: i64,
    ) {
        let Some(name) = name_of(&self.recorded.shard, &topic.subject) else { return };
        if needs(topic, policy, context) != needs(topic, policy, &Context { now_ms: started_ms, ..*context }) {
            self.recorded.add_due_time(context.now_ms + 1, name.to_owned(), &mut self.listed_bytes);
        }
    }

    /// Saves the results. Call it only after the shard was read to its end.
    pub(crate) async fn finish(self) -> Result<(), Failure> {
        let DueRecorder { index, part, recorded, follows, .. } = self;
        match part {
            ScannedPart::Whole => {
                let (_, expect) = index.read(&recorded.shard).await?;
                if expect == Expect::Absent && recorded.first_ms().is_none() && recorded.proposed.is_empty() {
                    return Ok(());
                }
                put(index.store.as_ref(), BUCKET, &index.key(&recorded.shard), &recorded, Expect::Anything).await
            }
            ScannedPart::Topics(names) => {
                index
                    .update(&recorded.shard, |stored| {
                        stored.replace_due_times(&names, recorded.due.iter().cloned());
                        stored.more_ms = stored.more_ms.into_iter().chain(recorded.more_ms).min();
                        stored.failures = 0;
                        if follows {
                            stored.proposed.clone_from(&recorded.proposed);
                        }
                    })
                    .await
            }
        }
    }
}

/// A hash of a decision's effect, independent of when the decision was made.
fn digest_of(decision: &Decision) -> String {
    let Decision { verdict, ledgers, offloaded_copies, expire, .. } = decision;
    let expire: Vec<_> = expire.iter().map(|expire| (&expire.subscription, expire.ttl_s)).collect();
    let what = format!("{verdict} {ledgers:?} {offloaded_copies:?} {expire:?}");
    key_of("proposal", &what).chars().take(16).collect()
}

/// The latest due time that a scan records. Two intervals ahead, so that one late or failed full scan leaves no gap.
pub(crate) fn horizon_ms(now_ms: i64, every: Duration) -> i64 {
    now_ms.saturating_add(signed(every.as_millis()).saturating_mul(2))
}

#[cfg(test)]
mod tests {
    use trimtab_bus::SqliteStore;
    use trimtab_events::{
        Evidence, LastLedger, LedgerInfo, Level, Loaded, Partition, Policies, Retention, ScanRef, Seen, Setting,
        TopicClass, Trigger,
    };
    use trimtab_policy::{PolicyConfig, decide};

    use super::*;

    const HOUR: i64 = 3_600_000;
    const NOW: i64 = 1_800_000_000_000;
    const SHARD: &str = "t/n";

    #[tokio::test]
    async fn only_empty_and_outdated_documents_of_the_target_are_removed() {
        let store: Arc<dyn Store> = Arc::new(trimtab_bus::MemoryStore::default());
        let [own, other] = ["own", "other"].map(|target| DueIndex::new(store.clone(), target));
        for (index, shard, at) in
            [(&own, "empty", None), (&own, "gone", Some(1)), (&own, "due", Some(NOW)), (&other, "down", Some(1))]
        {
            index.update(shard, |stored| stored.more_ms = at).await.unwrap();
        }
        own.remove_before(NOW - HOUR).await.unwrap();
        let left = store.list(BUCKET, "due/", None, 9).await.unwrap().into_iter().map(|document| document.key);
        assert_eq!(left.collect::<HashSet<_>>(), [own.key("due"), other.key("down")].into());
    }

    /// A topic with two ledgers and 1 hour of retention, whose first ledger was closed `closed_ms_ago`.
    fn topic(name: &str, closed_ms_ago: i64) -> LedgerCandidate {
        let ledger = |id, closed_ms| LedgerInfo { id, entries: Some(1), bytes: Some(10), closed_ms, offload: None };
        let last = LedgerInfo { entries: None, bytes: None, ..ledger(2, 0) };
        let level = Level::Namespace;
        LedgerCandidate {
            subject: subject_of(SHARD, name),
            class: TopicClass::User,
            seen: Seen { version: 1, created_zxid: 1, modified_zxid: 1, modified_ms: NOW },
            partition: Partition::None,
            ledgers: Evidence::Present(vec![ledger(1, NOW - closed_ms_ago), last]),
            last: LastLedger::Closed { entries: 1, bytes: 10, closed_ms: NOW },
            loaded: Loaded::No,
            cursors: Evidence::Absent,
            terminated: false,
            shadow: false,
            policies: Evidence::Present(Policies {
                deleted: false,
                retention: Setting { value: Retention { minutes: 60, mib: -1 }, level },
                ttl_s: Setting { value: 0, level },
                offload_deletion_lag_ms: -1,
                subscription_expiration_minutes: None,
                topic_level_unknown: None,
            }),
        }
    }

    fn index() -> (tempfile::TempDir, DueIndex) {
        let directory = tempfile::tempdir().unwrap();
        let store = SqliteStore::open(directory.path().join("state.db")).unwrap();
        (directory, DueIndex::new(Arc::new(store), "pulsar"))
    }

    #[tokio::test]
    async fn topic_that_becomes_due_during_its_scan_is_rescanned_once() {
        let ((_directory, index), policy) = (index(), Policy::new(PolicyConfig::default(), "test").unwrap());
        let context = Context { scan: ScanRef { id: Uuid::nil(), fence: 1 }, target: "pulsar", now_ms: NOW };
        let last = LastLedger::Unknown { why: trimtab_events::NOT_READ.into() };
        let unread = LedgerCandidate { last, ..topic("a", HOUR + 100) };
        for (started_ms, expected) in [(NOW - 50, None), (NOW - 200, Some(NOW + 1))] {
            let mut recorder = index.begin(SHARD, Uuid::nil(), &scope(&[]), true, NOW + HOUR).await.unwrap().unwrap();
            recorder.record_late_needs(&unread, &policy, &context, started_ms);
            recorder.finish().await.unwrap();
            assert_eq!(index.read(SHARD).await.unwrap().0.first_ms(), expected);
        }
    }

    fn scope(names: &[&str]) -> Scope {
        Scope { topics: names.iter().map(|name| subject_of(SHARD, name)).collect(), ..Scope::default() }
    }

    /// Scans the topics. Returns for each whether its action is left to the next full scan.
    async fn scan(
        index: &DueIndex,
        id: u128,
        (scope, trigger): (Scope, Trigger),
        seen: &[(&str, i64)],
        now_ms: i64,
    ) -> Vec<bool> {
        let policy = Policy::new(PolicyConfig::default(), "test").unwrap();
        let scan = ScanRef { id: Uuid::from_u128(id), fence: 1 };
        let context = Context { scan, target: "pulsar", now_ms };
        let mut recorder =
            index.begin(SHARD, scan.id, &scope, trigger.follows(), NOW + 48 * HOUR).await.unwrap().unwrap();
        let repeated = |(name, closed): &(&str, i64)| {
            let topic = topic(name, *closed);
            recorder.record_topic(&topic, &decide(&topic, &policy, &context), &policy, &context)
        };
        let repeated = seen.iter().map(repeated).collect();
        recorder.finish().await.unwrap();
        repeated
    }

    async fn due(index: &DueIndex, now_ms: i64) -> Vec<String> {
        let due_topics = index.due_topics(SHARD, now_ms).await.unwrap();
        assert!(!due_topics.whole);
        due_topics.topics.into_iter().map(|topic| topic.rsplit('/').next().unwrap().to_owned()).collect()
    }

    #[tokio::test]
    async fn partial_scan_replaces_only_the_due_times_of_its_topics() {
        let (_directory, index) = index();
        let all = (Scope::default(), Trigger::Timer);
        // Due in 50, 30 and 10 minutes. The last topic is past retention already, so it has no due time.
        let minutes = |n: i64| n * 60_000;
        let seen = [("a", minutes(10)), ("b", minutes(30)), ("c", minutes(50)), ("d", 2 * HOUR)];
        scan(&index, 1, all, &seen, NOW).await;
        assert_eq!(index.first_ms(SHARD).await.unwrap(), Some(NOW + minutes(10) + 1));
        assert_eq!(index.earliest().await.unwrap(), BTreeMap::from([(SHARD.to_owned(), NOW + minutes(10) + 1)]));
        assert_eq!(due(&index, NOW + minutes(10)).await, [""; 0]);
        assert_eq!(due(&index, NOW + minutes(30) + 1).await, ["c", "b"]);
        // Topic b is gone, c has a newer ledger, and a is outside the scope.
        scan(&index, 2, (scope(&["b", "c"]), Trigger::Due), &[("c", minutes(1))], NOW).await;
        assert_eq!(due(&index, NOW + HOUR).await, ["a", "c"]);
        // A scan by glob cannot tell which topics are gone.
        let globs = Scope { include: vec!["**".into()], ..Scope::default() };
        assert!(index.begin(SHARD, Uuid::nil(), &globs, false, NOW).await.unwrap().is_none());
        // A full scan replaces all due times.
        scan(&index, 3, (Scope::default(), Trigger::Timer), &[], NOW).await;
        assert_eq!((index.first_ms(SHARD).await.unwrap(), index.earliest().await.unwrap().len()), (None, 0));
    }

    #[tokio::test]
    async fn same_action_is_proposed_once_between_full_scans() {
        let (_directory, index) = index();
        let old = [("a", 2 * HOUR), ("b", 0)];
        let some = || (scope(&["a", "b"]), Trigger::Change);
        assert_eq!(scan(&index, 1, some(), &old, NOW).await, [false, false]);
        // The same scan redelivered after a crash, then another scan.
        assert_eq!(scan(&index, 1, some(), &old, NOW).await, [false, false]);
        assert_eq!(scan(&index, 2, some(), &old, NOW).await, [true, false]);
        // After a scan that proposes nothing, the action may be proposed again.
        assert_eq!(scan(&index, 3, some(), &[("a", 0)], NOW).await, [false]);
        assert_eq!(scan(&index, 4, some(), &old, NOW).await, [false, false]);
        let full = (Scope::default(), Trigger::Timer);
        assert_eq!(scan(&index, 5, full, &old, NOW).await, [false, false]);
        assert_eq!(scan(&index, 6, some(), &old, NOW).await, [false, false]);
    }

    #[tokio::test]
    async fn unlisted_topic_makes_the_whole_shard_due() {
        let (_directory, index) = index();
        let names: Vec<String> = (0..MAX_LISTED + 2).map(|n| format!("{n:05}")).collect();
        let seen: Vec<(&str, i64)> = names.iter().map(|name| (name.as_str(), name.parse::<i64>().unwrap())).collect();
        scan(&index, 1, (Scope::default(), Trigger::Timer), &seen, NOW).await;
        // The ledger that was closed first is due first, so the first two topics are not listed.
        let first_out = NOW + HOUR + 1 - 1;
        assert_eq!(due(&index, first_out - 1).await.len(), MAX_LISTED);
        assert!(index.due_topics(SHARD, first_out).await.unwrap().whole);
    }

    #[tokio::test]
    async fn document_stays_below_the_store_limit() {
        let (_directory, index) = index();
        let names: Vec<String> = (0..5_000).map(|n| format!("{n:05}{}", "\u{1}\"ü".repeat(20))).collect();
        let seen: Vec<(&str, i64)> = names.iter().map(|name| (name.as_str(), 0)).collect();
        let old: Vec<(&str, i64)> = names.iter().map(|name| (name.as_str(), 2 * HOUR)).collect();
        scan(&index, 1, (Scope::default(), Trigger::Timer), &seen, NOW).await;
        let repeated = scan(&index, 2, (scope(&["x"]), Trigger::Change), &old, NOW).await;
        assert!(!repeated[0] && repeated[4_999], "an action that cannot be stored must not be proposed");
        let document = index.store.get(BUCKET, &index.key(SHARD)).await.unwrap().unwrap();
        assert!(document.value.len() < trimtab_bus::MAX_VALUE_BYTES, "{}", document.value.len());
    }

    #[tokio::test]
    async fn unreadable_shard_is_retried_with_backoff() {
        let (_directory, index) = index();
        let minutes = |n: i64| n * 60_000;
        index.record_failure(SHARD, &scope(&["x"]), NOW).await.unwrap();
        assert_eq!(due(&index, NOW + minutes(10)).await, ["x"]);
        index.record_failure(SHARD, &Scope::default(), NOW).await.unwrap();
        assert!(!index.due_topics(SHARD, NOW + minutes(20) - 1).await.unwrap().whole);
        assert!(index.due_topics(SHARD, NOW + minutes(20)).await.unwrap().whole);
        for _ in 0..40 {
            index.record_failure(SHARD, &Scope::default(), NOW).await.unwrap();
        }
        assert!(index.due_topics(SHARD, NOW + 11 * HOUR).await.unwrap().whole);
        scan(&index, 1, (Scope::default(), Trigger::Timer), &[], NOW).await;
        index.record_failure(SHARD, &Scope::default(), NOW).await.unwrap();
        assert!(index.due_topics(SHARD, NOW + minutes(10)).await.unwrap().whole);
    }
}
