//! Adds the effects of planned and past actions to a ledger table.

use trimtab_events::{Plan, Verdict, ledger_of_subject, split_subscriber};
use trimtab_target_api::ledger_table::LedgerTable;

/// Treats the ledgers that a plan would free as deleted.
pub fn record_planned(table: &mut LedgerTable, plan: &Plan) {
    for decision in plan.items.iter().filter_map(|item| item.decision.as_ref()) {
        // A mark only starts a grace period.
        let freed =
            decision.ledgers.iter().chain(&decision.offloaded_copies).filter(|_| decision.verdict != Verdict::Mark);
        for id in freed {
            name_ledger(table, *id, &decision.subject);
            table.get_mut(*id).into_iter().for_each(|row| row.deleted = true);
        }
    }
}

/// Attributes a ledger without a topic to the subject of an action.
pub fn name_ledger(table: &mut LedgerTable, id: i64, subject: &str) {
    if ledger_of_subject(subject).is_none() && table.get(id).is_some_and(|row| row.topic.is_none()) {
        table.set_topic(id, split_subscriber(subject).map_or(subject, |(topic, _)| topic));
    }
}
