//! The timeline of a resource, decision, scan or trace.

mod steps;

use std::collections::HashSet;

use schemars::JsonSchema;
use serde::Serialize;
use trimtab_audit::internal::{is_cause, remove_copies, sources_of};
use trimtab_events::Reason;
use trimtab_runtime::journal::Record;
use trimtab_runtime::worker::Failure;

use crate::Console;
use crate::plan_index::Item;

/// The maximum number of records in a timeline.
const MAX_TIMELINE_RECORDS: usize = 200;

/// One step of a timeline.
#[derive(Debug, Clone, Default, Serialize, JsonSchema)]
pub(crate) struct Step {
    /// The time of the step, in milliseconds since the Unix epoch.
    pub(crate) at_ms: i64,
    /// `seen`, `decided`, `approved`, `confirmed`, `stopped`, `intended`, `called`, `verified`, `freed`,
    /// `announced`, `protected`, `noted`, `undone` or `recovered`.
    pub(crate) step: String,
    /// A one-sentence description.
    pub(crate) says: String,
    /// Details as names and values.
    pub(crate) facts: Vec<Fact>,
    /// The reasons that the rules gave, with their inputs.
    pub(crate) reasons: Vec<Reason>,
    /// The audit log file and the record's number in it.
    pub(crate) record: String,
}

/// A name and a value.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(crate) struct Fact {
    /// The name.
    pub(crate) name: String,
    /// The value, formatted for display.
    pub(crate) value: String,
}

/// The timeline of one resource, decision, scan or trace.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[schemars(rename = "StoryView")]
pub(crate) struct TimelineView {
    /// The requested name or ID.
    pub(crate) about: String,
    /// The steps in time order.
    pub(crate) steps: Vec<Step>,
    /// Whether older records were omitted.
    pub(crate) cut: bool,
    /// Related traces, newest last.
    pub(crate) traces: Vec<TraceView>,
    /// The resource's item in the latest plan.
    pub(crate) item: Option<Item>,
}

/// A trace.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(crate) struct TraceView {
    /// 32 hexadecimal digits.
    pub(crate) id: String,
    /// The URL of the trace, if `telemetry.trace_link` is set.
    pub(crate) link: Option<String>,
}

impl Console {
    pub(crate) async fn timeline(&self, about: &str) -> Result<TimelineView, Failure> {
        let (records, what, index) = (self.audit_index.clone(), about.to_owned(), self.plan_runner.latest());
        let filter = self.filter.clone();
        let (found, cut, item) = self
            .blocking(move || {
                let mut found = records.records_about(filter.as_ref(), &what, MAX_TIMELINE_RECORDS + 1)?;
                let cut = found.len() > MAX_TIMELINE_RECORDS;
                if cut {
                    found.remove(0);
                }
                // Triggers, approvals and stops are recorded under the ID of the scan or plan.
                let mut pending = Vec::from_iter(found.iter().flat_map(|(record, _)| sources_of(record)));
                let mut visited = HashSet::from([what.clone()]);
                while let Some(scan) = pending.pop().filter(|_| visited.len() <= 2 * MAX_TIMELINE_RECORDS) {
                    if visited.insert(scan.clone()) {
                        let mut more = records.records_about(filter.as_ref(), &scan, 50)?;
                        more.retain(|one| is_cause(&one.0) && !found.contains(one));
                        pending.extend(more.iter().flat_map(|(record, _)| sources_of(record)));
                        found.extend(more);
                    }
                }
                remove_copies(&mut found, |(record, _)| record);
                let item = match &index {
                    Some(index) => match index.find_item(&what)? {
                        Some(id) => index.item(id)?.map(|(item, _)| item),
                        None => None,
                    },
                    None => None,
                };
                Ok((found, cut, item))
            })
            .await?;
        let mut traces: Vec<TraceView> = Vec::new();
        for (Record { trace_id, .. }, _) in &found {
            if !trace_id.is_empty() && traces.iter().all(|trace| trace.id != *trace_id) {
                traces.push(TraceView { id: trace_id.clone(), link: self.trace_link(trace_id) });
            }
        }
        let steps = steps::build(self.terms, &found);
        Ok(TimelineView { about: about.to_owned(), steps, cut, traces, item })
    }
}
