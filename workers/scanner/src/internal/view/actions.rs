//! The actions of a plan, one line each.

use std::cmp::Reverse;

use trimtab_events::internal::count;
use trimtab_events::internal::load::LOAD_EFFECTS;
use trimtab_events::{Decision, PlanItem, Proposed, STORAGE, ScanRef, StorageTotals, Verdict};
use trimtab_runtime::internal::systems::{Profile, Storage};

use super::{size, unsigned};

const MAX_LARGEST: usize = 5;

/// One action. It describes the decision, because that is what an executor reads.
#[derive(Debug)]
pub struct Action {
    /// The canonical name of the resource.
    pub subject: String,
    verdict: Verdict,
    ledgers: usize,
    bytes: u64,
    has_whole_size: bool,
    /// Its bytes count for another subscriber with the same backlog.
    is_shared: bool,
    messages: u64,
    has_side_effects: bool,
}

impl Action {
    /// `decision` is that of `item`.
    pub fn new(item: &PlanItem, decision: &Decision) -> Action {
        Action {
            subject: decision.subject.clone(),
            verdict: decision.verdict,
            ledgers: decision.ledgers.len(),
            bytes: unsigned(decision.bytes),
            has_whole_size: StorageTotals::from_reasons(&item.reasons, STORAGE).is_none_or(|all| all.logical.complete),
            is_shared: decision.bytes == 0 && decision.consume.as_ref().is_some_and(|consume| consume.stale.len() > 1),
            messages: decision.consume.as_ref().map_or(0, |consume| unsigned(consume.messages)),
            has_side_effects: decision.reasons.iter().any(|reason| reason.rule == LOAD_EFFECTS),
        }
    }

    /// Sorts the largest action first, and marks last.
    pub fn rank(&self) -> impl Ord {
        (self.verdict == Verdict::Mark, Reverse((self.bytes, self.ledgers, self.messages)), &self.subject)
    }

    /// The titles of [`Action::cells`].
    pub const HEADER: [&str; 3] = ["ACTION", "FREES", "DISCARDS"];

    /// The verdict, what it frees, and which unacknowledged data it discards.
    pub fn cells(&self, system: &Profile) -> [String; 3] {
        let frees = match self.bytes {
            _ if self.verdict == Verdict::Mark => "later".to_owned(),
            _ if system.storage == Storage::UnsizedLedgers => count(self.ledgers, "ledger"),
            _ if self.is_shared => "shared".to_owned(),
            bytes if self.has_whole_size => size(bytes),
            0 => "unknown".to_owned(),
            bytes => format!("≥ {}", size(bytes)),
        };
        let discards = match self.verdict {
            Verdict::ExpireThenTrim => Some("past TTL".to_owned()),
            Verdict::Mark => Some(format!("{} later", self.messages)),
            Verdict::DeleteSubscription => Some(format!("{}+", self.messages)),
            verdict => verdict.on_subscriber().then(|| self.messages.to_string()),
        };
        let discards = discards.into_iter().chain(self.has_side_effects.then(|| "side effects".to_owned()));
        [self.verdict.to_string(), frees, Vec::from_iter(discards).join(", ")]
    }
}

/// The totals and the largest of a plan's actions.
#[derive(Debug, Default)]
pub struct Actions {
    /// The sum, without the marks.
    pub proposed: Proposed,
    /// The number of subscribers whose grace period starts.
    pub marks: u64,
    /// The first few, by [`Action::rank`].
    pub largest: Vec<Action>,
    /// The scan of the first action.
    pub scan: Option<ScanRef>,
}

impl Actions {
    /// Adds an item with its decision.
    pub fn add(&mut self, item: &PlanItem, decision: &Decision) {
        let action = Action::new(item, decision);
        self.scan.get_or_insert(decision.scan);
        if action.verdict == Verdict::Mark {
            self.marks += 1;
        } else {
            self.proposed =
                self.proposed.and(Proposed { acts: 1, ledgers: action.ledgers as u64, bytes: action.bytes });
        }
        let at = self.largest.partition_point(|listed| listed.rank() <= action.rank());
        self.largest.insert(at, action);
        self.largest.truncate(MAX_LARGEST);
    }

    /// The number of decisions that `apply` executes, including marks.
    pub fn count(&self) -> u64 {
        self.proposed.acts + self.marks
    }
}
