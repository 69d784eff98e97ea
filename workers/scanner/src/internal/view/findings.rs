//! The items of a plan that have no action.

use std::collections::BTreeMap;

use trimtab_events::internal::count;
use trimtab_events::{PlanItem, Reason, Verdict};
use trimtab_policy::internal::load::{NOT_WOKEN, SHARED_CAUSE, UNSAFE_LOAD};
use trimtab_policy::{not_evaluated, protection_of};

use super::{Block, Detail, Listing};

#[derive(Debug, Default)]
pub(super) struct Findings {
    protected: Listing,
    blocked: Listing,
    refused_loads: RefusedLoads,
    /// The report-only items, by reason code.
    reported: BTreeMap<String, Listing>,
}

impl Findings {
    pub(super) fn add(&mut self, item: &PlanItem) {
        if let Some(reason) = protection_of(item.verdict, &item.reasons) {
            return self.protected.add(&item.subject, &reason.says);
        }
        let Some(reason) = item.reasons.first() else { return };
        if [UNSAFE_LOAD, NOT_WOKEN].contains(&&*reason.rule) {
            self.refused_loads.add(&item.subject, reason);
        }
        if item.verdict == Verdict::Report && not_evaluated(&item.reasons).is_none() {
            self.reported.entry(reason.rule.to_string()).or_default().add(&item.subject, &reason.says);
        } else if item.verdict == Verdict::Blocked {
            self.blocked.add(&item.subject, &reason.says);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.protected.count + self.blocked.count == 0 && self.reported.is_empty()
    }

    pub(super) fn describe_blocked(&self, detail: Detail) -> Vec<Block> {
        list(format!("Blocked: {}", count(self.blocked.count, "resource")), &self.blocked, detail.limit(2))
    }

    pub(super) fn describe_protected(&self, detail: Detail) -> Vec<Block> {
        let title = format!("Kept by a protection: {}", count(self.protected.count, "resource"));
        list(title, &self.protected, detail.limit(3))
    }

    pub(super) fn describe_reported(&self, detail: Detail) -> Vec<Block> {
        if detail == Detail::Brief {
            let counts = self.reported.iter().map(|(code, items)| format!("{} {code}", items.count));
            let counts = counts.reduce(|all, next| format!("{all}, {next}"));
            return Vec::from_iter(counts.map(|all| Block::Point(format!("Report only: {all}; see `plan --explain`"))));
        }
        let title = "Report only, because loading is not known to be harmless:".to_owned();
        let mut blocks = list(title, &self.refused_loads.listing(), usize::MAX);
        for (code, items) in self.reported.iter().filter(|(code, _)| *code != UNSAFE_LOAD) {
            blocks.extend(list(format!("Report only ({code}):"), items, 1));
        }
        blocks
    }
}

fn list(title: String, items: &Listing, limit: usize) -> Vec<Block> {
    (items.count > 0).then_some(Block::Point(title)).into_iter().chain(items.notes(limit)).collect()
}

/// The topics that are unsafe to load or read. Each cause has its own next step.
#[derive(Debug, Default)]
struct RefusedLoads {
    /// The first subject and the number of further ones, by cause.
    causes: BTreeMap<String, (String, u64)>,
    unlisted: usize,
}

impl RefusedLoads {
    fn add(&mut self, subject: &str, reason: &Reason) {
        let cause = reason.inputs.get(SHARED_CAUSE).map_or(reason.says.as_str(), AsRef::as_ref);
        if let Some((_, more)) = self.causes.get_mut(cause) {
            *more += 1;
        } else if self.causes.len() < Listing::MAX_LINES {
            self.causes.insert(cause.to_owned(), (subject.to_owned(), 0));
        } else {
            self.unlisted += 1;
        }
    }

    fn listing(&self) -> Listing {
        let mut listing = Listing { count: self.unlisted, ..Listing::default() };
        for (cause, (first, more)) in &self.causes {
            listing.add(&if *more > 0 { format!("{first} and {more} more") } else { first.clone() }, cause);
        }
        listing
    }
}
