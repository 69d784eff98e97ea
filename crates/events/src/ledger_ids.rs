//! Lists of ledger ids, which can be too long for a message, a linear search or an event.

use std::borrow::Cow;

use crate::{Body, Outcome, Reason};

/// The ids that an abridged list keeps at each end.
const KEPT_AT_EACH_END: usize = 256;

/// The reason code that marks an abridged outcome. Its input `freed` is the number of freed ledgers.
const ABRIDGED: &str = "abridged";

/// Ledger ids with a logarithmic lookup.
pub struct LedgerSet<'a>(Cow<'a, [i64]>);

impl<'a> LedgerSet<'a> {
    /// Copies the ids only if they are not sorted.
    pub fn new(ids: &'a [i64]) -> LedgerSet<'a> {
        let mut ids = Cow::Borrowed(ids);
        if !ids.is_sorted() {
            ids.to_mut().sort_unstable();
        }
        LedgerSet(ids)
    }

    /// Whether the set has this id.
    pub fn contains(&self, id: i64) -> bool {
        self.0.binary_search(&id).is_ok()
    }
}

/// Formats ids for a message: `[1, 2, 3]`, or `[1, 2, …, 500] (500 ledgers)`.
pub fn show_ledgers(ids: &[i64]) -> String {
    match ids {
        [first, second, .., last] if ids.len() > 20 => {
            format!("[{first}, {second}, …, {last}] ({} ledgers)", ids.len())
        }
        _ => format!("{ids:?}"),
    }
}

/// Both ends of a long list, or all of a short one.
pub fn abridge_ledgers(ids: &[i64]) -> Vec<i64> {
    let (head, rest) = ids.split_at(ids.len().min(KEPT_AT_EACH_END));
    [head, &rest[rest.len().saturating_sub(KEPT_AT_EACH_END)..]].concat()
}

/// Whether `part` is `all`, or lacks only ids that [`abridge_ledgers`] leaves out.
pub fn is_abridgement(part: &[i64], all: &[i64]) -> bool {
    let known = LedgerSet::new(all);
    abridge_ledgers(part) == abridge_ledgers(all) && part.iter().all(|id| known.contains(*id))
}

impl Body {
    /// Abridges the ledger lists of a decision or outcome. The executor's audit log has the complete lists.
    pub(crate) fn abridge(&mut self) {
        let lists = match self {
            Body::Decision(decision) => {
                vec![&mut decision.ledgers, &mut decision.dropped_by_load, &mut decision.offloaded_copies]
            }
            Body::Outcome(outcome) => {
                outcome.reasons.push(Reason {
                    rule: ABRIDGED.into(),
                    says: "the ledger lists are abridged; the executor's audit log has them in full".to_owned(),
                    inputs: [("freed".into(), outcome.freed_count().to_string().into())].into(),
                });
                let states = outcome.before.iter_mut().chain(&mut outcome.after);
                states.map(|state| &mut state.ledgers).chain([&mut outcome.predicted, &mut outcome.freed]).collect()
            }
            _ => Vec::new(),
        };
        lists.into_iter().for_each(|ids| *ids = abridge_ledgers(ids));
    }
}

impl Outcome {
    /// The number of freed ledgers, also if `freed` is abridged.
    pub fn freed_count(&self) -> u64 {
        let abridged = self.reasons.iter().find(|reason| reason.rule == ABRIDGED);
        abridged.and_then(|reason| reason.inputs.get("freed")?.parse().ok()).unwrap_or(self.freed.len() as u64)
    }

    /// [`Outcome::freed_count`] of an outcome in the audit log.
    pub fn freed_count_of(json: &serde_json::Value) -> u64 {
        let abridged = json["reasons"].as_array().into_iter().flatten().find(|reason| reason["rule"] == ABRIDGED);
        let listed = json["freed"].as_array().map_or(0, Vec::len) as u64;
        abridged.and_then(|reason| reason["inputs"]["freed"].as_str()?.parse().ok()).unwrap_or(listed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn abridgement_fixes_both_ends() {
        let all: Vec<i64> = (0..2000).map(|id| id * 2).collect();
        let mut part = abridge_ledgers(&all);
        assert!(is_abridgement(&part, &all) && is_abridgement(&all, &all) && is_abridgement(&[], &[]));
        assert!(!is_abridgement(&part, &all[1..]) && !is_abridgement(&abridge_ledgers(&all[..1999]), &all));
        assert!(!is_abridgement(&[1, 3], &[1, 2, 3]) && !is_abridgement(&[], &all));
        part.insert(KEPT_AT_EACH_END, 1001);
        assert!(!is_abridgement(&part, &all));
    }
}
