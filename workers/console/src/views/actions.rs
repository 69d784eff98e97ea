//! Running and finished actions.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::Serialize;
use trimtab_runtime::worker::Failure;

use crate::audit_index::Action;
use crate::{Console, PAGE_SIZE};

/// A page of actions, newest first.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[schemars(rename = "ActsView")]
pub(crate) struct ActionsView {
    /// The actions.
    pub(crate) acts: Vec<Action>,
    /// The `before` parameter for the next page.
    pub(crate) next: Option<String>,
}

impl Console {
    pub(crate) fn act_view(&self, act: Action) -> Action {
        Action { trace_link: self.trace_link(&act.trace_id), ..act }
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
