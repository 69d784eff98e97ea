//! Prints the outcome of each action and their totals.

use std::collections::BTreeSet;

use trimtab_events::internal::bookies::is_broker_refusal;
use trimtab_events::internal::{count, show_freed};
use trimtab_events::{Decision, Outcome, Status, StorageTotals, show_ledgers};
use trimtab_executor::internal::is_stop;
use trimtab_runtime::internal::systems::{PULSAR, Profile};
use trimtab_runtime::worker::Failure;
use trimtab_target_api::internal::last_check::CANCELLED;

use crate::api::execution::Executed;
use crate::cli::text::strip_code;
use crate::cli::{Exit, table};
use crate::config::show_bytes;
use crate::terminal::layout::Width;

/// Bounds the memory for notes that all differ.
const MAX_NOTES: usize = 100;

/// The totals of the outcomes so far.
#[derive(Default)]
pub(super) struct Totals {
    json: bool,
    system: &'static Profile,
    planned: u64,
    done: u64,
    pending: u64,
    skipped: u64,
    /// Counted in `skipped` too.
    cancelled: u64,
    failed: u64,
    ledgers: u64,
    bytes: i64,
    storage: StorageTotals,
    /// The notes of successful actions that were printed, without their ids.
    notes: BTreeSet<String>,
    /// Why the target is stopped.
    stop: Option<String>,
}

impl Totals {
    pub(super) fn new(system: &'static Profile, planned: u64, json: bool) -> Totals {
        Totals { system, planned, json, ..Totals::default() }
    }

    pub(super) fn add(&mut self, decision: &Decision, result: Executed) {
        match result {
            Ok(outcome) => self.record(&outcome),
            Err(Failure::Later { .. }) => {}
            Err(e) => {
                self.failed += 1;
                // The action may have run without being verified.
                self.storage.merge(&StorageTotals::unknown());
                eprintln!("failed   {}: {e}", table::printable(&decision.subject));
            }
        }
    }

    fn record(&mut self, outcome: &Outcome) {
        match outcome.status {
            Status::Done => self.done += 1,
            Status::Pending => self.pending += 1,
            Status::Skipped => self.skipped += 1,
            Status::Failed => self.failed += 1,
        }
        self.cancelled += u64::from(outcome.reasons.iter().any(|reason| reason.rule == CANCELLED));
        if let Some(stop) = outcome.reasons.iter().find(|reason| is_stop(reason)) {
            self.stop = Some(table::printable(&stop.says));
        }
        self.ledgers += outcome.freed.len() as u64;
        self.bytes += outcome.freed_bytes;
        self.storage.merge(&outcome.storage());
        if self.json {
            return println!("{}", serde_json::to_string(outcome).expect("an outcome has only string keys"));
        }
        let mut why: Vec<&str> =
            outcome.explanations().map(|reason| strip_code(outcome.status.name(), &reason.says)).collect();
        // The clean-up after such a refusal fails for the same cause.
        let mut has_refusal = false;
        why.retain(|message| !is_broker_refusal(message) || !std::mem::replace(&mut has_refusal, true));
        why.dedup_by(|next, previous| previous.ends_with(*next));
        if outcome.status == Status::Done {
            why.retain(|note| self.is_new(note.replace(&outcome.decision.to_string(), "")));
        }
        let freed = match outcome.freed.as_slice() {
            [] if outcome.freed_bytes > 0 => format!(" freed {}", show_bytes(outcome.freed_bytes)),
            [] => String::new(),
            ids => {
                let size =
                    show_freed(outcome.freed_bytes, &outcome.reasons, |bytes| table::ledger_size(bytes, self.system));
                format!(" freed {}, {}", show_ledgers(ids), size.as_deref().unwrap_or("size unknown"))
            }
        };
        let text = format!("{}{freed}{}{}", outcome.subject, if why.is_empty() { "" } else { ": " }, why.join("; "));
        println!("{}", Width::of_stdout().wrap(&format!("{:<8} ", outcome.status.name()), &table::printable(&text)));
    }

    fn is_new(&mut self, note: String) -> bool {
        if self.notes.len() < MAX_NOTES { self.notes.insert(note) } else { !self.notes.contains(&note) }
    }

    /// Prints the totals and returns the exit code. Without `has_all_outcomes`, actions were in flight at the end.
    pub(super) fn finish(&self, has_all_outcomes: bool) -> Exit {
        if !self.json {
            let (done, pending, skipped, failed) = (self.done, self.pending, self.skipped, self.failed);
            let freed = table::describe_freed(
                self.ledgers,
                self.bytes,
                !has_all_outcomes || done + pending + failed > 0,
                self.system,
            );
            let is_lower_bound = self.system == PULSAR && self.ledgers > 0 && !self.storage.logical.complete;
            let more = if is_lower_bound { ", not counting unknown sizes" } else { "" };
            println!();
            table::print_text(&format!(
                "{done} done, {pending} pending, {skipped} skipped, {failed} failed; {freed}{more}"
            ));
            table::print_freed_storage((self.system.has_ledgers()).then_some(&self.storage));
        }
        let left = self.planned + self.cancelled - (self.done + self.pending + self.skipped + self.failed);
        if left > 0 {
            let planned = count(self.planned, "planned action");
            let state = if has_all_outcomes { "did not run" } else { "did not run or finish" };
            eprintln!("interrupted: {left} of {planned} {state}; apply the plan again to continue");
        }
        if let Some(stop) = &self.stop {
            eprintln!("{stop}");
            return Exit::Stopped;
        }
        match (self.done, self.planned - self.done) {
            (_, 0) => Exit::Done,
            (0, n) if n == self.failed => Exit::Failed,
            _ => Exit::Partial,
        }
    }
}
