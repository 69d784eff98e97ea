//! Counts the outcomes of a scan, each exactly once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use trimtab_events::internal::bookies::BOOKIES;
use trimtab_events::internal::count;
use trimtab_events::internal::shared_backlog::{SharedBacklogs, awaited_subjects};
use trimtab_events::{Outcome, Status, StorageTotals, Verdict, key_of, shard_of};
use trimtab_runtime::worker::Failure;
use trimtab_target_api::Skipped;
use uuid::Uuid;

use super::{BUCKET, Scans, decode};

/// How many problems a [`Tally`] keeps.
pub(super) const TALLY_PROBLEMS: usize = 20;

/// How long a write waits for more outcomes of its shard while others are being counted. Outcomes are spread over 64
/// shards, so without a delay nearly every outcome would cost a synced write of its own.
const BATCH_DELAY: Duration = Duration::from_millis(250);

/// The totals of a scan's outcomes so far.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    /// The number of outcomes by status.
    pub statuses: BTreeMap<String, u64>,
    /// The number of ledgers freed.
    pub ledgers: u64,
    /// The bytes freed, for one replica.
    pub bytes: i64,
    /// The number of subscribers that were marked for a later action.
    #[serde(default)]
    pub announced: u64,
    /// Descriptions of the first few outcomes whose status is not `done`.
    pub problems: Vec<String>,
}

impl Tally {
    /// The total number of outcomes.
    pub fn outcomes(&self) -> u64 {
        self.statuses.values().sum()
    }

    /// Counts as done some pending actions whose shared backlog is freed.
    fn complete(&mut self, actions: usize) {
        let Some(pending) = self.statuses.get_mut(Status::Pending.name()) else { return };
        *pending = pending.saturating_sub(actions as u64);
        *self.statuses.entry(Status::Done.name().to_owned()).or_default() += actions as u64;
        self.statuses.retain(|_, count| *count > 0);
    }
}

/// The tally of the outcomes whose ids hash to one shard. A tally is sharded because it lists the ids that it has
/// counted.
#[derive(Default, Serialize, Deserialize)]
struct TallyPart {
    tally: Tally,
    /// Truncated hashes of the outcome ids.
    counted: BTreeSet<String>,
    /// Skipped actions by reason code.
    #[serde(default)]
    skipped: BTreeMap<String, u64>,
    /// Absent if an earlier release wrote the part.
    #[serde(default)]
    storage: Option<StorageTotals>,
    #[serde(default)]
    last_ms: i64,
    #[serde(default)]
    unsuccessful: u64,
    #[serde(default)]
    without_bookies: u64,
    /// The first such subject in order of name, with the cause. The first of all is thus kept in every scan.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    example: Option<(String, String)>,
    #[serde(default, skip_serializing_if = "SharedBacklogs::is_empty")]
    shared: SharedBacklogs<()>,
}

/// What shows whether the work of a scan is done.
#[derive(Default)]
pub(crate) struct Results {
    /// The outcomes, with those of marks.
    pub(crate) decisions: u64,
    /// When the last one ended.
    pub(crate) last_ms: i64,
    /// The actions that failed or were skipped, unless their resource is gone or protected.
    pub(crate) unsuccessful: u64,
    /// Those among them that lacked writable bookies.
    pub(crate) without_bookies: u64,
    /// Some of their subjects, with the causes.
    pub(crate) examples: BTreeMap<String, String>,
}

/// An outcome that waits to be counted.
pub(super) struct Count {
    /// The truncated hash of its id.
    hash: String,
    outcome: Outcome,
}

impl TallyPart {
    /// Returns `false` if the outcome was already counted.
    fn add(&mut self, Count { hash, outcome }: &Count) -> bool {
        let mut storage = self.storage();
        if !self.counted.insert(hash.clone()) {
            return false;
        }
        storage.merge(&outcome.storage());
        self.storage = Some(storage);
        let tally = &mut self.tally;
        let code = outcome.reasons.first().map_or("", |reason| &*reason.rule);
        self.last_ms = self.last_ms.max(outcome.ended_ms);
        // The mark of one partition changes the verdict of the others.
        if matches!(outcome.status, Status::Skipped | Status::Failed)
            && !matches!(code, "gone" | trimtab_policy::PROTECTED)
            && (outcome.verdict, code) != (Verdict::Mark, "changed")
        {
            self.unsuccessful += 1;
            self.without_bookies += u64::from(outcome.reasons.iter().any(|reason| reason.rule == BOOKIES));
            let why = outcome.explanations().next().map_or("", |reason| &reason.says);
            let example = (outcome.subject.clone(), format!("{} ({code}): {why}", outcome.status.name()));
            self.example = self.example.take().into_iter().chain([example]).min();
        }
        // A mark is not one of the proposed actions.
        if outcome.verdict != Verdict::Mark {
            *tally.statuses.entry(outcome.status.name().to_owned()).or_default() += 1;
            tally.ledgers += outcome.freed_count();
            tally.bytes += outcome.freed_bytes;
        } else if outcome.status != Status::Failed && !matches!(code, Skipped::UNCONFIRMED | Skipped::PRELOAD) {
            tally.announced += 1;
            return true;
        }
        if outcome.status == Status::Skipped {
            *self.skipped.entry(code.to_owned()).or_default() += 1;
        }
        if outcome.status == Status::Done {
            tally.complete(self.shared.add_done(&outcome.subject).len());
        } else if let Some(awaited) = awaited_subjects(&outcome.reasons) {
            tally.complete(self.shared.add_waiting(&outcome.subject, &awaited, ()).len());
        } else if tally.problems.len() < TALLY_PROBLEMS {
            let why = outcome.explanations().map(|r| r.says.as_str()).collect::<Vec<_>>().join("; ");
            tally.problems.push(format!("{}: {}: {why}", outcome.subject, outcome.status.name()));
        }
        true
    }

    fn storage(&self) -> StorageTotals {
        self.storage.unwrap_or_else(|| {
            if self.counted.is_empty() { StorageTotals::default() } else { StorageTotals::unknown() }
        })
    }
}

impl Scans {
    /// Adds an outcome to the tally of its scan. Returns `false` if `id` was already counted.
    ///
    /// # Errors
    /// If the store fails. The outcome may or may not have been counted, and the call can be repeated safely.
    pub async fn count(&self, id: &str, outcome: &Outcome) -> Result<bool, Failure> {
        let key = format!("{}{}", tally_prefix(outcome.scan.id), shard_of(id));
        let hash: String = key_of("", id).chars().take(16).collect();
        let is_busy = !self.counts.is_idle();
        let delay = async move {
            if is_busy {
                tokio::time::sleep(BATCH_DELAY).await;
            }
        };
        let (scans, count) = (self.clone(), Count { hash, outcome: outcome.clone() });
        self.counts.submit(key.clone(), count, delay, |counts| scans.update_in_batch(key, counts, TallyPart::add)).await
    }

    /// A scan's tally.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn tally(&self, scan: Uuid) -> Result<Tally, Failure> {
        let (mut all, mut backlogs) = (Tally::default(), SharedBacklogs::default());
        // There is at most one part per shard, so one page holds them all.
        for document in self.store.list(BUCKET, &tally_prefix(scan), None, 1000).await? {
            let TallyPart { tally, shared, .. } = decode(&document)?;
            for (status, count) in tally.statuses {
                *all.statuses.entry(status).or_default() += count;
            }
            all.announced += tally.announced;
            all.ledgers += tally.ledgers;
            all.bytes += tally.bytes;
            all.problems.extend(tally.problems);
            all.complete(backlogs.merge(shared).len());
        }
        if let waiting @ 1.. = backlogs.into_waiting().count() {
            let actions = count(waiting, "action");
            all.problems.push(format!("{actions} pending on a shared backlog; a new plan shows what holds it"));
        }
        all.problems.truncate(TALLY_PROBLEMS);
        Ok(all)
    }

    pub(crate) async fn results(&self, scan: Uuid) -> Result<Results, Failure> {
        let mut all = Results::default();
        for document in self.store.list(BUCKET, &tally_prefix(scan), None, 1000).await? {
            let part: TallyPart = decode(&document)?;
            all.decisions += part.counted.len() as u64;
            all.last_ms = all.last_ms.max(part.last_ms);
            all.unsuccessful += part.unsuccessful;
            all.without_bookies += part.without_bookies;
            all.examples.extend(part.example);
        }
        Ok(all)
    }

    /// What a scan's actions freed in each kind of storage. Meaningful only for a target with bookies.
    pub async fn freed_storage(&self, scan: Uuid) -> Result<StorageTotals, Failure> {
        let mut all = StorageTotals::default();
        for document in self.store.list(BUCKET, &tally_prefix(scan), None, 1000).await? {
            all.merge(&decode::<TallyPart>(&document)?.storage());
        }
        Ok(all)
    }

    /// The number of skipped actions by reason code.
    pub async fn skipped(&self, scan: Uuid) -> Result<BTreeMap<String, u64>, Failure> {
        let mut all = BTreeMap::new();
        for document in self.store.list(BUCKET, &tally_prefix(scan), None, 1000).await? {
            for (code, count) in decode::<TallyPart>(&document)?.skipped {
                *all.entry(code).or_default() += count;
            }
        }
        Ok(all)
    }
}

fn tally_prefix(scan: Uuid) -> String {
    format!("tally/{scan}/")
}
