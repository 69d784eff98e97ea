//! Running and finished actions.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::Serialize;
use trimtab_runtime::worker::Failure;

use super::PAGE_SIZE;
use crate::Console;
use crate::audit_index::Action;

/// An action on one resource.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[schemars(rename = "ActView")]
pub(crate) struct ActionView {
    /// When the action started, in milliseconds since the Unix epoch.
    pub(crate) begun_ms: i64,
    /// When its latest audit record was written, in milliseconds since the Unix epoch.
    pub(crate) at_ms: i64,
    /// The canonical name of the resource.
    pub(crate) subject: String,
    /// The ID of the decision.
    pub(crate) decision: String,
    /// The ID of the scan or plan.
    pub(crate) scan: String,
    /// The kind of action, such as `trim`.
    pub(crate) verdict: String,
    /// `under way`, `done`, `pending`, `skipped` or `failed`.
    pub(crate) status: String,
    /// The number of deleted ledgers.
    pub(crate) ledgers: u64,
    /// Freed bytes, for one replica.
    pub(crate) bytes: i64,
    /// The bytes that the decision predicted.
    pub(crate) predicted_bytes: i64,
    /// The trace ID; empty if tracing is off.
    pub(crate) trace_id: String,
    /// The URL of the trace, if `telemetry.trace_link` is set.
    pub(crate) trace_link: Option<String>,
    /// The name of the executor.
    pub(crate) executor: String,
    /// The first reason of the outcome.
    pub(crate) why: String,
}

/// A page of actions, newest first.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[schemars(rename = "ActsView")]
pub(crate) struct ActionsView {
    /// The actions.
    pub(crate) acts: Vec<ActionView>,
    /// The `before` parameter for the next page.
    pub(crate) next: Option<String>,
}

impl Console {
    pub(crate) fn act_view(&self, act: Action) -> ActionView {
        let trace_link = self.trace_link(&act.trace_id);
        let Action {
            begun_ms,
            at_ms,
            subject,
            decision,
            scan,
            verdict,
            status,
            ledgers,
            bytes,
            predicted,
            trace_id,
            executor,
            why,
            ..
        } = act;
        let predicted_bytes = predicted;
        ActionView {
            begun_ms,
            at_ms,
            subject,
            decision,
            scan,
            verdict,
            status,
            ledgers,
            bytes,
            predicted_bytes,
            trace_id,
            trace_link,
            executor,
            why,
        }
    }

    /// The latest actions: one page plus one, which shows whether there is a next page.
    pub(super) async fn newest(&self) -> Result<Arc<[Action]>, Failure> {
        if let Some(acts) = self.audit_index.cached_newest(self.filter.as_ref()) {
            return Ok(acts);
        }
        let (records, filter) = (self.audit_index.clone(), self.filter.clone());
        self.blocking(move || records.newest(filter.as_ref(), PAGE_SIZE + 1)).await
    }

    /// A page of actions, newest first, optionally before a (time, ID) position.
    pub(crate) async fn acts(&self, before: Option<(i64, i64)>) -> Result<ActionsView, Failure> {
        let found = match before {
            None => self.newest().await?,
            Some(place) => {
                let (records, filter) = (self.audit_index.clone(), self.filter.clone());
                self.blocking(move || records.acts(filter.as_ref(), Some(place), PAGE_SIZE + 1)).await?.into()
            }
        };
        let shown = &found[..found.len().min(PAGE_SIZE)];
        let next = shown.last().filter(|_| found.len() > PAGE_SIZE).map(|act| format!("{}_{}", act.at_ms, act.id));
        Ok(ActionsView { acts: shown.iter().map(|act| self.act_view(act.clone())).collect(), next })
    }
}
