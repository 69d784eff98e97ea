//! The first lines of a view, which state the result.

use trimtab_events::internal::bookies::WaitingActions;
use trimtab_events::internal::byte_causes::ByteCauses;
use trimtab_events::internal::count;
use trimtab_events::{ByteCount, PlanNotes, Proposed, StorageTotals};
use trimtab_runtime::internal::systems::Profile;
use trimtab_runtime::values::show_bytes;

use super::{Detail, PlanView, size};

impl PlanView<'_> {
    /// The result and everything that qualifies it, as sentences.
    pub fn result(&self) -> Vec<String> {
        let mut lines = vec![self.headline()];
        lines.extend(WaitingActions::of(self.notes).map(|waiting| waiting.to_string()));
        if let Some(totals) = self.notes.storage.filter(|totals| !totals.is_zero() && self.system.has_sizes()) {
            lines.push(format!("That is {}.", describe_storage(&totals)));
            if self.detail == Detail::Full {
                lines.extend(totals.notes().map(str::to_owned));
            }
        }
        lines.extend(self.notes.accounting.iter().flat_map(|all| &all.orphans).map(|all| all.describe(show_bytes)));
        lines
    }

    fn headline(&self) -> String {
        let (actions, unknown) = (&self.items.actions, self.plan.totals.unknown);
        let incomplete = (!self.plan.complete).then(|| "the scan is incomplete".to_owned());
        let unknown = (unknown > 0).then(|| format!("{} not evaluated", count(unknown, "resource")));
        let caveats = Vec::from_iter(incomplete.into_iter().chain(unknown));
        let mut text = match actions.proposed.acts {
            0 if caveats.is_empty() && !self.may_become_reclaimable() => "Nothing to reclaim".to_owned(),
            0 => "Nothing can be reclaimed now".to_owned(),
            _ => describe_proposed(count_once(actions.proposed, self.notes), self.system),
        };
        if !caveats.is_empty() {
            text += &format!("; {}", caveats.join("; "));
        }
        if actions.marks > 0 {
            text += &format!("; {} would be marked for a later action", count(actions.marks, self.system.subscriber));
        }
        text + "."
    }

    fn may_become_reclaimable(&self) -> bool {
        let has_held_data = self.notes.accounting.as_ref().is_some_and(|all| {
            all.held_bytes > 0 || all.orphans.as_ref().is_some_and(|sizes| !sizes.topics.is_empty())
        });
        has_held_data
            || self.items.actions.marks > 0
            || !self.items.findings.is_empty()
            || !self.backlogs.is_empty()
            || ByteCauses::of(self.notes).is_some_and(|causes| !causes.0.is_empty())
    }
}

/// The sum of a plan's actions, less the bytes that both a trim and a move would free.
pub fn count_once(sum: Proposed, notes: &PlanNotes) -> Proposed {
    let distinct = notes.storage.and_then(|all| all.logical.bytes);
    Proposed { bytes: distinct.map_or(sum.bytes, |bytes| bytes.min(sum.bytes)), ..sum }
}

/// The number of proposed actions and what they would free.
pub fn describe_proposed(proposed: Proposed, system: &Profile) -> String {
    let ledgers = count(proposed.ledgers, "ledger");
    let freed = match (system.has_sizes(), proposed.ledgers) {
        _ if proposed.acts == 0 => return "no action is proposed".to_owned(),
        (false, 0) => ledgers,
        (false, _) => format!("{ledgers} (size unknown)"),
        _ if !system.has_ledgers() => format!("about {} (one replica)", size(proposed.bytes)),
        (true, _) => format!("{} (one replica)", size(proposed.bytes)),
    };
    format!("{} would free {freed}", count(proposed.acts, "action"))
}

/// The amounts on the bookies and in tiered storage.
pub fn describe_storage(totals: &StorageTotals) -> String {
    let amount = |figure: ByteCount, is_estimate: bool| match figure.bytes {
        None => "an unknown amount".to_owned(),
        Some(bytes) if !figure.complete => format!("at least {}", size(bytes)),
        Some(bytes) if is_estimate => format!("about {}", size(bytes)),
        Some(bytes) => size(bytes),
    };
    let bookies = format!("{} on bookies after compaction", amount(totals.bookie, totals.bookie_estimated));
    match totals.tiered.bytes {
        Some(0) => bookies,
        _ => format!("{bookies}, and {} offloaded", amount(totals.tiered, false)),
    }
}

#[cfg(test)]
mod tests {
    use trimtab_events::PlanDocument;
    use trimtab_events::internal::FromJson;
    use trimtab_runtime::internal::systems::JETSTREAM;

    use super::super::ItemSummary;
    use super::*;

    fn headline(complete: bool, unknown: u64, marks: u64) -> String {
        let example = include_str!("../../../../../schemas/examples/0.1.0/plan.json");
        let (mut plan, mut items) = (PlanDocument::from_json(example).unwrap().plan, ItemSummary::default());
        (plan.complete, plan.totals.unknown, items.actions.marks) = (complete, unknown, marks);
        let notes = &PlanNotes::default();
        PlanView { plan: &plan, notes, items: &items, backlogs: &[], system: JETSTREAM, detail: Detail::Brief }
            .headline()
    }

    #[test]
    fn only_a_complete_scan_without_findings_has_nothing_to_reclaim() {
        assert_eq!(headline(true, 0, 0), "Nothing to reclaim.");
        assert_eq!(
            headline(true, 0, 2),
            "Nothing can be reclaimed now; 2 consumers would be marked for a later action."
        );
        assert_eq!(
            headline(false, 1, 0),
            "Nothing can be reclaimed now; the scan is incomplete; 1 resource not evaluated."
        );
    }
}
