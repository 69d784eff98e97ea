//! Leaves out the excluded items, and every action that would affect one of them.

use std::collections::BTreeMap;

use rusqlite::{Connection, params};
use trimtab_events::internal::FromJson;
use trimtab_events::names::Naming;
use trimtab_events::{Decision, PlanItem, Verdict, split_subscriber, subscriber_subject};
use trimtab_runtime::worker::Failure;

use super::{PlanIndex, index_failure, storage};
use crate::exclusion_store::Exclusions;

impl PlanIndex {
    /// Replaces the exclusions.
    pub(crate) fn exclude(&self, exclusions: &Exclusions) -> Result<(), Failure> {
        let mut by_log: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for subject in exclusions.keys() {
            by_log.entry(split_subscriber(subject).map_or(subject, |(log, _)| log)).or_default().push(subject);
        }
        self.with_connection(|db| {
            let all = db.unchecked_transaction().map_err(index_failure)?;
            all.execute("DELETE FROM left_out", []).map_err(index_failure)?;
            for (log, excluded) in by_log {
                for (id, cause) in left_out(actions_on(&all, log)?, &excluded) {
                    all.execute("INSERT OR IGNORE INTO left_out VALUES (?1, ?2)", params![id, cause])
                        .map_err(index_failure)?;
                }
            }
            let selected = (!exclusions.is_empty()).then(|| storage::sum_selected(&all)).transpose()?;
            all.commit().map_err(index_failure)?;
            *self.selected_storage.lock() = selected;
            Ok(())
        })
    }

    /// The exclusions that have no checkbox, because this plan has no action for their resource.
    pub(crate) fn without_action(&self, exclusions: Exclusions) -> Result<Exclusions, Failure> {
        self.with_connection(|db| {
            let mut query =
                db.prepare_cached("SELECT 1 FROM items WHERE subject = ?1 AND acts").map_err(index_failure)?;
            let check =
                |entry: (String, String)| query.exists([&entry.0]).map(|acts| (!acts).then_some(entry)).transpose();
            exclusions.into_iter().filter_map(check).collect::<Result<_, _>>().map_err(index_failure)
        })
    }

    /// Whether the plan has an action on a resource whose name satisfies `matches`.
    pub(crate) fn acts_on(&self, matches: impl Fn(&str) -> bool) -> Result<bool, Failure> {
        self.with_connection(|db| {
            let mut query = db.prepare_cached("SELECT subject FROM items WHERE acts").map_err(index_failure)?;
            let mut rows = query.query_map([], |row| Ok(matches(row.get_ref(0)?.as_str()?))).map_err(index_failure)?;
            rows.find(|row| !matches!(row, Ok(false))).unwrap_or(Ok(false)).map_err(index_failure)
        })
    }
}

/// The actions on a topic, stream or ledger and on its subscribers, with their item numbers.
fn actions_on(db: &Connection, log: &str) -> Result<Vec<(i64, Decision)>, Failure> {
    let sql =
        "SELECT id, json FROM items JOIN bodies USING (id) WHERE acts AND (subject = ?1 OR subject BETWEEN ?2 AND ?3)";
    let first = subscriber_subject(log, "");
    let last = format!("{first}{}", char::MAX);
    let mut query = db.prepare_cached(sql).map_err(index_failure)?;
    let mut actions = Vec::new();
    for row in query.query_map([log, &first, &last], |row| row.try_into()).map_err(index_failure)? {
        let (id, json): (i64, String) = row.map_err(index_failure)?;
        actions.extend(PlanItem::from_json(&json).map_err(index_failure)?.decision.map(|decision| (id, decision)));
    }
    Ok(actions)
}

/// The items of one log to leave out. Those that are not excluded themselves have the exclusion that causes it.
fn left_out<'a>(mut actions: Vec<(i64, Decision)>, excluded: &[&'a str]) -> Vec<(i64, Option<&'a str>)> {
    let own = actions.extract_if(.., |(_, action)| excluded.contains(&action.subject.as_str()));
    let mut found: Vec<_> = own.map(|(id, _)| (id, None)).collect();
    let mut spared: Vec<_> = excluded.iter().map(|subject| ((*subject).to_owned(), *subject)).collect();
    while let Some((subject, cause)) = spared.pop() {
        for (id, action) in actions.extract_if(.., |(_, action)| affects(action, &subject)) {
            found.push((id, Some(cause)));
            spared.push((action.subject, cause));
        }
    }
    found
}

/// Whether an action can change another resource of the same log, or frees its data only together with it.
fn affects(action: &Decision, other: &str) -> bool {
    if action.verdict == Verdict::Mark {
        return false;
    }
    // Moving a subscriber deletes data of its log.
    let Some((log, name)) = split_subscriber(other) else { return true };
    // A Pulsar action loads the topic, and the broker may then expire the backlog of any subscription.
    log.starts_with(Naming::Pulsar.scheme())
        || action.consume.iter().flat_map(|consume| &consume.stale).any(|stale| stale.subscription == name)
}
