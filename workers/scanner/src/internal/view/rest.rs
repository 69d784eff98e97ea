//! What holds the data that a plan does not free.

use std::cmp::Reverse;

use trimtab_events::Accounting;
use trimtab_events::internal::byte_causes::ByteCauses;
use trimtab_events::internal::count;
use trimtab_events::internal::orphan_sizes::OrphanSizes;
use trimtab_runtime::internal::systems::{Profile, Storage};
use trimtab_runtime::values::show_bytes;

use super::{Block, Detail, PlanView, size};

impl PlanView<'_> {
    /// The causes of the data that stays, and their next steps.
    pub fn rest(&self) -> Vec<Block> {
        let (findings, detail) = (&self.items.findings, self.detail);
        // Without an action, the obstacles are the result.
        let obstacles = if self.items.actions.count() == 0 { Detail::Full } else { detail };
        let none = Accounting::default();
        let all = self.notes.accounting.as_ref().unwrap_or(&none);
        let mut blocks = match ByteCauses::of(self.notes) {
            Some(causes) => describe_causes(&causes),
            None => describe_amounts(all, self.system, detail),
        };
        blocks.extend(describe_unknown(all, obstacles));
        if self.system.storage != Storage::Ledgers || all.holders.is_empty() {
            blocks.extend(findings.describe_blocked(detail));
        }
        blocks.extend(findings.describe_protected(detail));
        blocks.extend(findings.describe_reported(obstacles));
        blocks.extend(all.orphans.iter().flat_map(|sizes| describe_orphans(sizes, detail)));
        blocks.extend_from_slice(self.backlogs);
        blocks
    }
}

/// [`PlanView::rest`] for a scan whose items are not at hand.
pub fn describe_accounting(all: &Accounting, system: &Profile) -> Vec<Block> {
    let orphans = all.orphans.iter().flat_map(|sizes| describe_orphans(sizes, Detail::Brief)).collect();
    [describe_amounts(all, system, Detail::Brief), describe_unknown(all, Detail::Full), orphans].concat()
}

fn describe_causes(causes: &ByteCauses) -> Vec<Block> {
    let mut causes = Vec::from_iter(causes.0.values());
    causes.sort_by_key(|cause| Reverse(cause.bytes));
    let mut blocks = Vec::new();
    for cause in causes {
        let part = if cause.largest_bytes < cause.bytes { size(cause.largest_bytes) } else { "all".to_owned() };
        blocks.push(Block::Amount(size(cause.bytes), format!("{}; {part} in {}", cause.description, cause.largest)));
        blocks.push(Block::Note(format!("Next step: {}", cause.next_step)));
    }
    blocks
}

fn describe_amounts(all: &Accounting, system: &Profile, detail: Detail) -> Vec<Block> {
    let amount = |bytes: u64, text: &str| (bytes > 0).then(|| Block::Amount(size(bytes), text.to_owned()));
    let mut blocks = Vec::new();
    if system.storage == Storage::Ledgers {
        blocks.extend(amount(all.retained_bytes, "retained by policies, rules and protections, or left to brokers"));
        // A small part is not worth a line of the brief view.
        let is_shown = |bytes: u64| bytes > if detail == Detail::Full { 0 } else { all.retained_bytes / 10 };
        let overdue =
            all.retained_past_retention.iter().map(|(code, bytes)| (*bytes, format!("past retention ({code})")));
        let open = (all.open_ledger_bytes, "in open ledgers, until a rollover or an unload closes them".to_owned());
        let parts = overdue.chain([open]).filter(|(bytes, _)| is_shown(*bytes));
        blocks.extend(parts.map(|(bytes, text)| Block::Note(format!("{} {text}", size(bytes)))));
        blocks.extend(amount(all.held_bytes, "held by cursors; `plan --explain NAME` gives the next step"));
        let holders = all.largest_holders().into_iter().take(detail.limit(3));
        blocks.extend(holders.map(|(name, bytes)| Block::Note(format!("{} {name}", size(bytes)))));
    } else {
        blocks.extend(amount(all.retained_bytes.saturating_add(all.held_bytes), "kept"));
    }
    blocks.extend(amount(all.not_evaluated_bytes, "not evaluated"));
    if all.unmeasured_ledgers > 0 {
        let ledgers = count(all.unmeasured_ledgers, "open or unread last ledger");
        blocks.push(Block::Amount("unknown".to_owned(), format!("in {ledgers}")));
    }
    blocks
}

fn describe_unknown(all: &Accounting, detail: Detail) -> Vec<Block> {
    let (mut blocks, mut causes) = (Vec::new(), Vec::from_iter(&all.not_evaluated));
    causes.sort_by_key(|(_, entry)| Reverse((entry.bytes, entry.resources)));
    let others = causes.split_off(detail.limit(1).min(causes.len()));
    for (code, entry) in causes {
        blocks.push(Block::Point(format!("{} not evaluated ({code}): {}", entry.resources, entry.next_step)));
        if detail == Detail::Full {
            let bytes = if entry.bytes > 0 { format!("At least {}", size(entry.bytes)) } else { "Size unknown".into() };
            blocks.push(Block::Note(format!("{bytes}. Example: {}", entry.example)));
        }
    }
    if !others.is_empty() {
        let others = Vec::from_iter(others.iter().map(|(code, entry)| format!("{} {code}", entry.resources)));
        blocks.push(Block::Point(format!("Also not evaluated: {}", others.join(", "))));
    }
    if all.assumed_policies > 0 {
        let topics = count(all.assumed_policies, "topic");
        blocks.push(Block::Point(format!("{topics} may set a shorter retention, which only --ask-brokers finds")));
    }
    blocks
}

fn describe_orphans(sizes: &OrphanSizes, detail: Detail) -> Vec<Block> {
    let mut blocks = Vec::new();
    for ((title, rows), limit) in sizes.tables().zip([usize::MAX, detail.limit(5)]) {
        let rows = rows.into_iter().take(limit);
        let rows = rows.map(|(name, sum)| vec![name.to_owned(), sum.ledgers.to_string(), sum.show_size(show_bytes)]);
        let header = [title, "Unreferenced ledgers", "Size"].map(str::to_owned).into();
        blocks.push(Block::Table { header, numeric: &[1, 2], rows: rows.collect() });
    }
    blocks
}
