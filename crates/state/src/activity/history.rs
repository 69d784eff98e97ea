//! The history of subscriber positions, which shows how long a subscriber has been idle.
//!
//! A shard's history is stored in pages of fixed-size entries, in the order in which scans visit the topics. A scan
//! therefore holds one old page and one new page regardless of the shard's size, and more only for a log with more
//! subscribers than fit on a page.
//!
//! A scan writes the next generation beside the current one, and switches to it once the shard has been read
//! completely. A crash leaves the current generation intact. Losing the history only delays actions.

mod concurrent;
mod partial;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use tracing::warn;
use trimtab_bus::Expect;
use trimtab_events::internal::v1::{Gap, HasGap};
use trimtab_events::names::group_of;
use trimtab_events::{Evidence, History, Log, Mark, Subscriber, SubscriberCandidate, SubscriberClass, key_of};
use trimtab_policy::{StoredProtections, holds, mutant};
use trimtab_runtime::worker::Failure;

pub use self::concurrent::is_briefly_paused;
use self::partial::PartialScan;
pub use self::partial::with_scope;
use super::notes::ActionNote;
use super::pages::{ENTRY_BYTES, MAGIC, Observation, PAGE_ENTRIES, PageIndex, progress_number, seconds, short_key};
use super::spelling::{stored_spelling, update_mark};
use super::{Activity, ClearedMark, MARKS, OWN, PAGES, protections, state_subject};
use crate::documents::Listing;

/// The longest gap between two observations that counts as idle time, in seconds.
const MAX_IDLE_GAP_S: u32 = 7 * 86_400;

/// How far the clock of the scanner that wrote an entry may be ahead of this one.
const MAX_CLOCK_LEAD_S: u32 = 300;

/// The space that the histories use in the store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HistorySize {
    /// The number of documents.
    pub documents: usize,
    /// The total size in bytes.
    pub bytes: usize,
    /// The size of the largest document in bytes.
    pub largest: usize,
}

impl Activity {
    /// Measures the space that this target's histories use.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub async fn history_size(&self) -> Result<HistorySize, Failure> {
        let (mut size, prefix) = (HistorySize::default(), format!("{}/", self.target));
        let mut listing = Listing::new(self.store.as_ref(), PAGES, &prefix, 16);
        while let Some(document) = listing.next().await? {
            size.documents += 1;
            size.bytes += document.value.len();
            size.largest = size.largest.max(document.value.len());
        }
        Ok(size)
    }

    /// Loads the action notes, protections and marks for a scan. They are few, so they are held in memory.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub async fn begin(&self) -> Result<ScanHistory, Failure> {
        let own = self.revisions::<ActionNote>(OWN, "").await?.into_iter();
        let own = own.map(|(_, revision, own)| (short_key(&own.subject), ActionNote { revision, ..own })).collect();
        let protections = self.load_protections().await?;
        let marks = self.marks().await?.into_iter().map(|mark| (short_key(&mark.subject), mark.subject)).collect();
        Ok(ScanHistory { activity: self.clone(), own: Arc::new(own), protections, marks: Arc::new(marks) })
    }
}

/// Up to when scans have attributed the activity times of a Pulsar subscriber to actions and loads.
pub(super) async fn explained_until_ms(
    activity: &Activity,
    log: &SubscriberCandidate,
    subject: &str,
) -> Result<i64, Failure> {
    let (own, protections, marks) = Default::default();
    let scan = ScanHistory { activity: activity.clone(), own, protections, marks };
    let mut shard = scan.shard(group_of(&log.subject), false).await?;
    shard.switch_topic(log.parent_subject().to_owned()).await?;
    Ok(shard.old_entry(short_key(subject)).map_or(0, Observation::explained_until_ms))
}

/// A Pulsar cursor's stored activity time, if a load explains it. The next load can remove the evidence for that.
fn load_time_ms(log: &SubscriberCandidate, subscriber: &Subscriber) -> Option<i64> {
    let Log::Pulsar(topic) = &log.log else { return None };
    // A loaded partition may have earlier activity that it has not stored yet.
    let is_explained = subscriber.alive_ms == 0 && subscriber.connected.gap() != Some(Gap::BrokerNotAsked);
    let cursor = topic.cursors.present()?.iter().find(|cursor| cursor.name == subscriber.name)?;
    (is_explained && subscriber.progress.present().is_some()).then_some(cursor.last_active_ms)
}

/// The subscriber state that one scan uses.
pub struct ScanHistory {
    pub(crate) activity: Activity,
    own: Arc<HashMap<u64, ActionNote>>,
    /// The protections that were stored when the scan started.
    pub protections: StoredProtections,
    marks: Arc<HashMap<u64, String>>,
}

impl ScanHistory {
    /// Opens the history of one shard. Set `record` to store the observations, but only if the whole shard is read.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub async fn shard(&self, shard: &str, record: bool) -> Result<ShardHistory, Failure> {
        let activity = self.activity.clone();
        let prefix = format!("{}/{}", activity.target, key_of(&activity.target, shard));
        let known = activity.document::<PageIndex>(PAGES, &format!("{prefix}/directory")).await?;
        let (old, revision) = known.map_or((PageIndex::default(), None), |(old, revision)| (old, Some(revision)));
        Ok(ShardHistory {
            activity,
            own: self.own.clone(),
            protections: self.protections.clone(),
            marks: self.marks.clone(),
            found: HashSet::new(),
            deferred: HashSet::new(),
            behind_s: 0,
            prefix,
            inherited: None,
            partial: None,
            record,
            new: PageIndex { generation: old.generation + 1, ..PageIndex::default() },
            old,
            revision,
            old_pages: BTreeMap::new(),
            page: Vec::new(),
            page_first: String::new(),
            topic: String::new(),
            topic_entries: HashMap::new(),
            obsolete_notes: Vec::new(),
            caught_up: BTreeMap::new(),
            cleared: Vec::new(),
        })
    }
}

/// The history of one shard while it is scanned.
pub struct ShardHistory {
    activity: Activity,
    own: Arc<HashMap<u64, ActionNote>>,
    protections: StoredProtections,
    /// All marks of the target.
    marks: Arc<HashMap<u64, String>>,
    /// The subscribers with a mark or an action note that this scan found in the shard.
    found: HashSet<u64>,
    /// The subscribers that a concurrent action may have changed. They keep their entries, and get no history.
    deferred: HashSet<u64>,
    /// A lower bound on how far the target's clock is behind the local clock, in seconds.
    behind_s: u32,
    prefix: String,
    /// Where `old` is stored, if it was inherited from another group.
    inherited: Option<String>,
    partial: Option<PartialScan>,
    record: bool,
    old: PageIndex,
    revision: Option<u64>,
    new: PageIndex,
    /// The old pages that can contain the current topic, by page number.
    old_pages: BTreeMap<usize, HashMap<u64, Observation>>,
    page: Vec<u8>,
    page_first: String,
    /// The current topic, without a partition suffix. `topic_entries` holds its subscribers.
    topic: String,
    topic_entries: HashMap<u64, Observation>,
    /// The subscribers whose action notes can be deleted once the new history is stored.
    obsolete_notes: Vec<String>,
    /// Marked subscribers that hold nothing in at least one partition of the topic.
    caught_up: BTreeMap<u64, String>,
    cleared: Vec<ClearedMark>,
}

impl ShardHistory {
    /// Sets the fencing token of the lease under which the shard is read.
    pub fn with_fence(mut self, fence: u64) -> ShardHistory {
        self.new.by = fence;
        self
    }

    /// If this shard has no history yet, starts from the history of `group`. Plans from a snapshot, and all plans in
    /// format 1, store Hedwig's history by region instead of by shard.
    pub async fn inherit(&mut self, group: &str) -> Result<(), Failure> {
        if self.revision.is_some() || !self.topic.is_empty() {
            return Ok(());
        }
        let prefix = self.activity.key(group);
        if prefix != self.prefix
            && let Some((old, _)) = self.activity.document(PAGES, &format!("{prefix}/directory")).await?
        {
            (self.old, self.inherited) = (old, Some(prefix));
        }
        Ok(())
    }

    pub(super) fn page_key(prefix: &str, directory: &PageIndex, number: usize) -> String {
        let PageIndex { generation, by, .. } = directory;
        let generation = if *by == 0 { generation.to_string() } else { format!("{generation}.{by}") };
        format!("{prefix}/{generation}/{number}")
    }

    /// Adds history, marks and protections to the subscribers of a log, and records their current progress. Every scan
    /// must pass topics in the same order, with the partitions of a topic next to each other.
    ///
    /// # Errors
    /// If the store cannot be read or written.
    pub async fn observe(&mut self, log: &mut SubscriberCandidate, now_ms: i64) -> Result<(), Failure> {
        let topic = log.parent_subject().to_owned();
        if topic != self.topic {
            self.switch_topic(topic).await?;
        }
        self.new.scanned = seconds(now_ms);
        protections::attach(&self.protections, log);
        for index in 0..log.subscribers.len() {
            let subject = state_subject(log, &log.subscribers[index].name);
            let key = short_key(&subject);
            if self.marks.contains_key(&key) || self.own.contains_key(&key) {
                self.found.insert(key);
            }
            if log.subscribers[index].class != SubscriberClass::User {
                continue;
            }
            let is_paused = is_briefly_paused(log, index);
            let (is_known, has_backlog) =
                (log.subscribers[index].progress.present().is_some(), is_paused || holds(log, index));
            if let Some(partial) = &mut self.partial {
                // A partition outside the scope may have a backlog.
                if !is_known && !has_backlog {
                    continue;
                }
                partial.observed.insert(key);
                partial.now = seconds(now_ms);
            }
            if let Some(note) = self.own.get(&key).filter(|note| is_known && note.overwritten.is_some())
                && !note.restore_times(&mut log.subscribers[index])
            {
                self.obsolete_notes.push(subject.clone());
            }
            if !has_backlog {
                // The subscriber has consumed its whole backlog since it was marked.
                if self.old_entry(key).is_some_and(|known| self.is_marked(key, known)) {
                    self.caught_up.insert(key, subject);
                }
                continue;
            }
            let spelling = stored_spelling(log, &log.subscribers[index]);
            let load_ms = load_time_ms(log, &log.subscribers[index]).unwrap_or(0).min(now_ms);
            let is_unpartitioned = log.subject == self.topic;
            let subscriber = &mut log.subscribers[index];
            if is_unpartitioned {
                self.compare_clocks(key, subscriber, spelling);
            }
            let entry = match self.topic_entries.get(&key) {
                Some(entry) => Some(*entry),
                None => self.next_entry(key, &subject, subscriber, spelling, now_ms),
            };
            let Some(mut entry) = entry else { continue };
            let is_first = !self.topic_entries.contains_key(&key);
            if self.deferred.contains(&key)
                || (is_first && self.defer_restart((key, &subject), subscriber, entry, now_ms).await?)
            {
                // The change may be real, so stored times must not make the subscriber stale either.
                subscriber.alive_ms = now_ms;
                continue;
            }
            if is_paused {
                entry = self.without_new_idle_time(key, entry);
            }
            entry.own_until = entry.own_until.max(seconds(load_ms));
            self.topic_entries.insert(key, entry);
            // Revalidation discounts activity times only for Pulsar.
            let is_pulsar = matches!(log.log, Log::Pulsar(_));
            let until_ms = if is_pulsar { entry.explained_until_ms() } else { i64::from(entry.own_until) * 1000 };
            if subscriber.alive_ms <= until_ms {
                subscriber.alive_ms = 0;
            }
            if let Some(own) = self.own.get(&key) {
                own.apply_to(subscriber);
            }
            if subscriber.progress.present().is_some() {
                subscriber.history = Some(History {
                    since_ms: i64::from(entry.since) * 1000,
                    last_ms: i64::from(entry.last) * 1000,
                    sightings: u32::from(entry.sightings),
                });
            }
            if entry.marked {
                let mark = self.activity.document::<Mark>(MARKS, &self.activity.key(&subject)).await?;
                log.subscribers[index].mark = mark.map(|(mark, _)| update_mark(log, index, mark));
            }
        }
        Ok(())
    }

    /// Measures clock skew. A node that changed since the last observation must have a later modification time, unless
    /// the target's clock is behind. Progress that came from a broker does not show when the node was written, so it is
    /// ignored.
    fn compare_clocks(&mut self, key: u64, subscriber: &Subscriber, spelling: Option<u64>) {
        let (Some(known), Some(progress)) = (self.old_entry(key), subscriber.progress.present()) else { return };
        // A new ledger changes the spelling of a position before its node is written.
        if known.progress != progress_number(progress)
            && spelling.is_none_or(|stored| stored != known.progress)
            && subscriber.connected.present().is_none()
        {
            let written = seconds(subscriber.seen.modified_ms);
            self.behind_s = self.behind_s.max(known.last.saturating_sub(written));
        }
    }

    /// A lower bound on how far the target's clock is behind the local clock, in milliseconds. 0 if there is no
    /// evidence.
    pub fn behind_ms(&self) -> i64 {
        i64::from(self.behind_s) * 1000
    }

    /// Finds the subscribers that are in the old pages but not in this scan, so that their marks and action notes can
    /// be removed.
    async fn find_deleted_subscribers(&mut self) -> Result<(), Failure> {
        // Inherited pages also list the subscribers of other shards.
        if self.inherited.is_some() || self.marks.keys().chain(self.own.keys()).all(|key| self.found.contains(key)) {
            return Ok(());
        }
        for number in 0..self.old.firsts.len() {
            let page = self.read_page(number).await?;
            for (key, _) in page.iter().filter(|(key, _)| !self.found.contains(key)) {
                if let Some(subject) = self.marks.get(key) {
                    self.cleared.push(ClearedMark { subject: subject.clone(), gone: true });
                }
                self.obsolete_notes.extend(self.own.get(key).map(|own| own.subject.clone()));
            }
        }
        Ok(())
    }

    /// Computes the new history entry of a subscriber.
    fn next_entry(
        &mut self,
        key: u64,
        subject: &str,
        subscriber: &Subscriber,
        spelling: Option<u64>,
        now_ms: i64,
    ) -> Option<Observation> {
        let known = self.old_entry(key).copied();
        let now = seconds(now_ms);
        let Evidence::Present(progress) = &subscriber.progress else {
            // The progress is unknown. Keep the old entry, and do not count an observation.
            return known;
        };
        let number = progress_number(progress);
        let noted = self.own.get(&key);
        let found_alive = noted.map_or(0, |own| seconds(own.alive_ms));
        let is_at_noted_position =
            noted.and_then(|own| own.position.as_ref()).is_some_and(|position| position.progress == *progress);
        if found_alive > 0 && !is_at_noted_position {
            self.obsolete_notes.push(subject.to_owned());
        }
        let is_current = |recorded: u64| recorded == number || Some(recorded) == spelling;
        let own = noted.filter(|own| own.chain.last().is_some_and(|last| is_current(progress_number(last))));
        let is_visited = own.is_some_and(|own| own.overwritten.is_some());
        let own_until = own.map_or(0, |own| seconds(own.until_ms));
        let fresh = Observation { progress: number, since: now, last: now, own_until, sightings: 1, marked: false };
        let Some(known) = known else { return Some(fresh) };
        // Otherwise two scanners that scan in quick succession would clear each other's marks forever.
        let now = if known.last.saturating_sub(now) <= MAX_CLOCK_LEAD_S { now.max(known.last) } else { now };
        let same = is_current(known.progress) || mutant!(IgnoreProgress);
        let ours = own.is_some_and(|own| own.chain.iter().any(|progress| progress_number(progress) == known.progress));
        // A gap between scans counts as at most 7 days of idle time, because a clock jump looks the same.
        let unseen = now.saturating_sub(known.last).saturating_sub(MAX_IDLE_GAP_S);
        // An entry from the future means that the clock went back, so the entry is unreliable.
        let plausible = known.since <= now && known.last <= now;
        if !plausible || !(same || ours) {
            if self.is_marked(key, &known) {
                self.cleared.push(ClearedMark { subject: subject.to_owned(), gone: false });
            }
            return Some(fresh);
        }
        if ours && !is_visited {
            self.obsolete_notes.push(subject.to_owned());
        }
        let own_until = known.own_until.max(own_until);
        let stored = Some(seconds(subscriber.alive_ms)).filter(|alive| *alive > own_until).unwrap_or(0);
        let alive = stored.max(found_alive);
        if alive > known.since {
            if self.is_marked(key, &known) {
                self.cleared.push(ClearedMark { subject: subject.to_owned(), gone: false });
            }
            return Some(Observation { since: alive, own_until, ..fresh });
        }
        // An identical time means that the same snapshot was scanned again.
        let sightings = known.sightings.saturating_add(u16::from(now > known.last));
        let marked = self.is_marked(key, &known) && (same || is_visited);
        Some(Observation {
            progress: number,
            since: known.since.saturating_add(unseen),
            last: now,
            own_until,
            sightings,
            marked,
        })
    }

    /// Whether the subscriber is marked, either by a scan, which sets the flag in the history, or by an applied plan.
    fn is_marked(&self, key: u64, known: &Observation) -> bool {
        known.marked || self.marks.contains_key(&key)
    }

    /// Records that a subscriber of the most recently observed log is being marked.
    pub fn set_marked(&mut self, log: &SubscriberCandidate, name: &str) {
        if let Some(entry) = self.topic_entries.get_mut(&short_key(&state_subject(log, name))) {
            entry.marked = true;
        }
    }

    /// Appends the entries of the current topic to the new history, and loads the old pages for the next topic.
    async fn switch_topic(&mut self, next: String) -> Result<(), Failure> {
        // A subscriber that still holds another partition was judged there, by its progress over all partitions.
        let caught_up =
            std::mem::take(&mut self.caught_up).into_iter().filter(|(key, _)| !self.topic_entries.contains_key(key));
        self.cleared.extend(caught_up.map(|(_, subject)| ClearedMark { subject, gone: false }));
        let entries: Vec<(u64, Observation)> = self.topic_entries.drain().collect();
        let topic = std::mem::replace(&mut self.topic, next);
        match &mut self.partial {
            _ if !self.record || entries.is_empty() => {}
            Some(partial) => partial.entries.entry(topic).or_default().extend(entries),
            None => self.append(&topic, entries).await?,
        }
        // The pages that start last before the topic may have it. A topic before the first page has no history.
        let before = &self.old.firsts[..self.old.firsts.partition_point(|first| *first < self.topic)];
        let begins = before.iter().rposition(|first| Some(first) != before.last()).map_or(0, |other| other + 1);
        let pages = begins..self.old.firsts.partition_point(|first| *first <= self.topic);
        self.old_pages.retain(|number, _| pages.contains(number));
        for number in pages {
            if !self.old_pages.contains_key(&number) {
                let page = self.read_page(number).await?;
                self.old_pages.insert(number, page);
            }
        }
        Ok(())
    }

    /// Adds entries to the new history. If they do not fit on one page, several pages start with `topic`.
    async fn append(&mut self, topic: &str, mut entries: Vec<(u64, Observation)>) -> Result<(), Failure> {
        entries.sort_unstable_by_key(|(key, _)| *key);
        for (key, entry) in entries {
            // The last page belongs in the index even if it is full.
            if self.page.len() >= PAGE_ENTRIES * ENTRY_BYTES {
                self.write_page().await?;
            }
            if self.page.is_empty() {
                topic.clone_into(&mut self.page_first);
                self.page.extend_from_slice(MAGIC);
            }
            entry.write(key, &mut self.page);
        }
        Ok(())
    }

    /// The old entry of a subscriber of the current topic.
    fn old_entry(&self, key: u64) -> Option<&Observation> {
        self.old_pages.values().find_map(|page| page.get(&key))
    }

    async fn read_page(&self, number: usize) -> Result<HashMap<u64, Observation>, Failure> {
        if number + 1 == self.old.firsts.len() {
            let page = BASE64.decode(&self.old.last).unwrap_or_default();
            return Ok(page.as_chunks::<ENTRY_BYTES>().0.iter().map(Observation::read).collect());
        }
        let key = Self::page_key(self.inherited.as_ref().unwrap_or(&self.prefix), &self.old, number);
        let Some(document) = self.activity.store.get(PAGES, &key).await? else {
            warn!(key, "a history page is missing; the idle time of its subscribers restarts");
            return Ok(HashMap::new());
        };
        let Some(body) = document.value.strip_prefix(MAGIC) else {
            warn!(key, "a history page has an unknown format; the idle time of its subscribers restarts");
            return Ok(HashMap::new());
        };
        Ok(body.as_chunks::<ENTRY_BYTES>().0.iter().map(Observation::read).collect())
    }

    /// Deletes all pages except the new ones: earlier generations, and pages left by interrupted scans.
    async fn delete_old_pages(&self) -> Result<(), Failure> {
        let store = &self.activity.store;
        let pages = self.new.firsts.len().saturating_sub(1);
        let mut keep: HashSet<String> =
            (0..pages).map(|number| Self::page_key(&self.prefix, &self.new, number)).collect();
        keep.insert(format!("{}/directory", self.prefix));
        let prefix = format!("{}/", self.prefix);
        let mut listing = Listing::new(store.as_ref(), PAGES, &prefix, 8);
        while let Some(document) = listing.next().await? {
            if !keep.contains(&document.key) {
                store.delete(PAGES, &document.key, Expect::Anything).await?;
            }
        }
        Ok(())
    }

    async fn write_page(&mut self) -> Result<(), Failure> {
        let key = Self::page_key(&self.prefix, &self.new, self.new.firsts.len());
        self.activity.store.put(PAGES, &key, &self.page, Expect::Anything).await?;
        self.new.firsts.push(std::mem::take(&mut self.page_first));
        self.page.clear();
        Ok(())
    }

    /// Ends the shard. If it was read completely, switches to the new history, and removes and returns the marks of
    /// subscribers that became active or no longer exist. The marks of subscribers that trimtab acted on are removed
    /// but not returned.
    ///
    /// # Errors
    /// If the store cannot be written, or another scan has stored the shard's history in the meantime.
    pub async fn finish(mut self, complete: bool) -> Result<Vec<ClearedMark>, Failure> {
        if !(self.record && complete) {
            return Ok(Vec::new());
        }
        self.switch_topic(String::new()).await?;
        if let Some(partial) = self.partial.take() {
            self.merge(partial).await?;
        }
        if let Some(page) = self.page.strip_prefix(MAGIC) {
            self.new.last = BASE64.encode(page);
            self.new.firsts.push(std::mem::take(&mut self.page_first));
        }
        if self.new.firsts.is_empty() && self.revision.is_none() {
            return Ok(Vec::new());
        }
        let directory = format!("{}/directory", self.prefix);
        let expect = self.revision.map_or(Expect::Absent, Expect::Revision);
        self.activity.put(PAGES, &directory, &self.new, expect).await?;
        self.find_deleted_subscribers().await?;
        if self.old.firsts.len() > 1 || self.new.firsts.len() > 1 {
            self.delete_old_pages().await?;
        }
        self.obsolete_notes.sort();
        self.obsolete_notes.dedup();
        for subject in &self.obsolete_notes {
            let key = short_key(subject);
            // An action may have noted activity since the scan started.
            if let Some(note) = self.own.get(&key).filter(|_| !self.deferred.contains(&key)) {
                self.activity.delete_unchanged(OWN, &self.activity.key(subject), note.revision).await?;
            }
        }
        let mut to_report = Vec::new();
        for cleared in self.cleared {
            if !self.activity.remove_mark(&cleared.subject).await? {
                to_report.push(cleared);
            }
        }
        Ok(to_report)
    }
}
