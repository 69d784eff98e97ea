//! Sums up the items of a plan by namespace, stream or region.

use std::collections::BTreeMap;

use trimtab_events::internal::load::LOAD_EFFECTS;
use trimtab_events::names::Naming;
use trimtab_events::{PlanItem, Reason, Verdict};
use trimtab_policy::internal::load::advice::UnsecuredHolds;
use trimtab_policy::internal::load::{NOT_WOKEN, SHARED_CAUSE, UNSAFE_LOAD};
use trimtab_policy::not_evaluated;
use trimtab_runtime::internal::systems::{Profile, Storage};
use trimtab_scanner::internal::caveats::{REMOTE_COPIES, purges_stream};
use trimtab_scanner::plan::{DISCARDS, group_of_item};

use super::{print, print_unsecured, printable, table};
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

/// The totals by namespace, and the items that the output lists individually.
#[derive(Debug, Default)]
pub(crate) struct Groups {
    groups: BTreeMap<String, Group>,
    protected: Listing,
    discards: Listing,
    load_effects: Listing,
    unsecured: UnsecuredHolds,
    refused_loads: RefusedLoads,
    /// The number of report-only items and the first of them, by reason code.
    reported: BTreeMap<String, (u64, String)>,
    purges_stream: bool,
}

/// The first lines of a section, and the total number of its items.
#[derive(Debug, Default)]
struct Listing {
    lines: Vec<String>,
    count: usize,
}

/// The maximum number of items in a section.
const LISTED: usize = 20;

impl Listing {
    fn add(&mut self, subject: &str, message: &str) {
        self.count += 1;
        if self.lines.len() < LISTED {
            self.lines.push(printable(&format!("{subject}: {message}")));
        }
    }

    fn print(&self, heading: &str) {
        if self.count > 0 {
            println!("\n{heading}:\n  {}", self.lines.join("\n  "));
        }
        if self.count > self.lines.len() {
            println!("  … and {} more; `plan --output json` lists all", self.count - self.lines.len());
        }
    }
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
        } else if self.causes.len() < LISTED {
            self.causes.insert(cause.to_owned(), (subject.to_owned(), 0));
        } else {
            self.unlisted += 1;
        }
    }

    fn print(&self) {
        let mut listing = Listing { count: self.unlisted, ..Listing::default() };
        for (cause, (first, more)) in &self.causes {
            listing.add(&if *more > 0 { format!("{first} and {more} more") } else { first.clone() }, cause);
        }
        listing.print("Report only, because loading is not known to be harmless");
    }
}

impl Groups {
    pub(crate) fn add(&mut self, item: &PlanItem) {
        self.unsecured.add(item);
        if let Some(reason) = trimtab_policy::protection_of(item.verdict, &item.reasons) {
            return self.protected.add(&item.subject, &reason.says);
        }
        if let Some(reason) = item.reasons.iter().find(|reason| reason.rule == DISCARDS) {
            let freed = if item.bytes > 0 { format!(" (frees {})", show_bytes(item.bytes)) } else { String::new() };
            self.discards.add(&format!("{}{freed}", item.subject), &reason.says);
        }
        if let Some(reason) = item.reasons.iter().find(|reason| reason.rule == LOAD_EFFECTS) {
            self.load_effects.add(&item.subject, &reason.says);
        }
        self.purges_stream |= purges_stream(item.verdict, &item.subject);
        let evaluated = not_evaluated(&item.reasons).is_none();
        if let Some(reason) = item.reasons.first().filter(|reason| [UNSAFE_LOAD, NOT_WOKEN].contains(&&*reason.rule)) {
            self.refused_loads.add(&item.subject, reason);
        } else if let Some(reason) = item.reasons.first().filter(|_| evaluated && item.verdict == Verdict::Report) {
            let first = || (0, printable(&format!("{}: {}", item.subject, reason.says)));
            self.reported.entry(reason.rule.to_string()).or_insert_with(first).0 += 1;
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
            Storage::Messages => &["RECLAIMABLE"],
            Storage::UnsizedLedgers => &["LEDGERS", "RECLAIMABLE"],
            Storage::Ledgers => &["LEDGERS", "RECLAIMABLE", "HELD BY CURSORS"],
        };
        let header = [&[first, "ACTIONS", "BLOCKED", "REPORT"], amounts, &["NOT EVALUATED"]].concat();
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
        self.discards.print(if system.storage == Storage::Messages {
            "Actions discard"
        } else {
            "Actions on subscribers discard"
        });
        self.load_effects.print("Side effects of actions");
        self.refused_loads.print();
        for (code, (count, example)) in &self.reported {
            println!("\nReport only ({code}): {count}\n  Example: {example}");
        }
    }

    pub(crate) fn print_protected(&self) {
        self.protected.print("Kept by a protection");
        print_unsecured(&self.unsecured);
    }

    pub(crate) fn print_purge_warning(&self) {
        if self.purges_stream {
            println!("\n{REMOTE_COPIES}");
        }
    }

    /// Whether applying the plan would do anything, including marking a resource.
    pub(crate) fn has_actions(&self) -> bool {
        self.groups.values().any(|group| group.verdicts.keys().any(|verdict| verdict.acts()))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.groups.is_empty() && self.protected.count == 0
    }
}
