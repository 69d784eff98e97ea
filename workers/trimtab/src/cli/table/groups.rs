//! Sums up the items of a plan by namespace, stream or region.

use std::collections::BTreeMap;

use trimtab_events::names::Naming;
use trimtab_events::{PlanItem, Verdict};
use trimtab_policy::not_evaluated;
use trimtab_runtime::internal::systems::{Profile, Storage};
use trimtab_scanner::plan::group_of_item;

use super::{print, printable, table};
use crate::config::show_bytes;

/// The totals of one namespace.
#[derive(Debug, Default)]
struct Group {
    verdicts: BTreeMap<Verdict, u64>,
    ledgers: u64,
    bytes: i64,
    held: i64,
    not_evaluated: u64,
}

/// The totals by namespace.
#[derive(Debug, Default)]
pub(crate) struct Groups {
    groups: BTreeMap<String, Group>,
}

impl Groups {
    pub(crate) fn add(&mut self, item: &PlanItem) {
        let evaluated = not_evaluated(&item.reasons).is_none();
        let has_finding = matches!(item.verdict, Verdict::Blocked | Verdict::Report) || item.holder.is_some();
        if evaluated && !has_finding && !item.verdict.acts() {
            return;
        }
        let group = self.groups.entry(group_of_item(item).to_owned()).or_default();
        *group.verdicts.entry(item.verdict).or_default() += 1;
        if item.verdict.acts() {
            group.ledgers += item.ledgers.len() as u64;
            group.bytes = group.bytes.saturating_add(item.bytes);
        }
        // A blocked Pulsar subscriber repeats the holder of its topic.
        if item.kind == "topic" || Naming::split(&item.subject).0 != Some(Naming::Pulsar) {
            group.held = group.held.saturating_add(item.holder.as_ref().map_or(0, |holder| holder.bytes));
        }
        group.not_evaluated += u64::from(!evaluated);
    }

    /// Prints the namespaces that have items, the largest first.
    pub(crate) fn print(&self, system: &Profile) {
        if self.groups.is_empty() {
            return;
        }
        let mut rows: Vec<(&String, &Group)> = self.groups.iter().collect();
        rows.sort_by(|a, b| (b.1.bytes, b.1.held, a.0).cmp(&(a.1.bytes, a.1.held, b.0)));
        let first = &*system.group.rsplit('/').next().unwrap_or_default().to_uppercase();
        let amounts: &[&str] = match system.storage {
            Storage::Messages => &["FREES"],
            Storage::UnsizedLedgers => &["LEDGERS", "FREES"],
            Storage::Ledgers => &["LEDGERS", "FREES", "HELD"],
        };
        let header = [&[first, "ACTIONS", "BLOCKED", "REPORT"], amounts, &["UNKNOWN"]].concat();
        let mut table = table(&header, &Vec::from_iter(1..header.len()));
        for (name, group) in rows {
            let count = |of: &dyn Fn(Verdict) -> bool| -> u64 {
                group.verdicts.iter().filter(|(verdict, _)| of(**verdict)).map(|(_, n)| *n).sum()
            };
            let is_unknown = group.bytes == 0 && (group.ledgers > 0 || group.not_evaluated > 0);
            let known = if is_unknown { "unknown".to_owned() } else { show_bytes(group.bytes) };
            let amounts = match system.storage {
                Storage::Messages => vec![known],
                Storage::UnsizedLedgers => {
                    vec![group.ledgers.to_string(), if is_unknown { known } else { "none".to_owned() }]
                }
                Storage::Ledgers => {
                    vec![group.ledgers.to_string(), show_bytes(group.bytes), show_bytes(group.held)]
                }
            };
            let counts = [count(&Verdict::acts), count(&|v| v == Verdict::Blocked), count(&|v| v == Verdict::Report)];
            let cells = [printable(name)].into_iter().chain(counts.map(|count| count.to_string())).chain(amounts);
            table.add_row(cells.chain([group.not_evaluated.to_string()]));
        }
        println!();
        print(&table);
    }
}
