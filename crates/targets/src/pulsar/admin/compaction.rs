//! Waits for the compaction of a loaded topic before it is unloaded.
//!
//! A compactor disconnects between its two phases, so the statistics do not always show it. It reconnects as a client,
//! which loads the topic again and preloads a bundle without an owner.

use std::time::Duration;

use reqwest::{Method, StatusCode};
use serde_json::Value;
use tokio::time::Instant;

use super::Admin;
use crate::outgoing::Checked;
use crate::pulsar::change_events::COMPACTION_CURSOR;
use crate::pulsar::names::TopicName;
use trimtab_target_api::Result;
use trimtab_target_api::internal::response_timeout;

const TIMEOUT: Duration = Duration::from_secs(15);
const MAX_COMPACTIONS: usize = 3;

impl Admin {
    /// False if a compaction is still running after the timeout.
    pub(in crate::pulsar) async fn wait_for_compaction(&self, name: &TopicName) -> Result<bool> {
        let (path, started) = (format!("{}/compaction", name.admin_path()), Instant::now());
        let what = format!("reading the compaction status of {}", name.subject());
        while self.find::<Value>(&path, &what).await?.is_some_and(|answer| answer["status"] == "RUNNING") {
            if started.elapsed() > response_timeout(TIMEOUT) {
                return Ok(false);
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(true)
    }

    /// Compacts a system topic now if its broker's timer would, so that the timer starts no compaction later. Returns
    /// whether none is due or running.
    pub(in crate::pulsar) async fn finish_compaction(&self, system_topic: &TopicName) -> Result<bool> {
        let (path, what) = (system_topic.admin_path(), format!("compacting {}", system_topic.subject()));
        for _ in 0..MAX_COMPACTIONS {
            let stats =
                self.find::<Value>(&format!("{path}/stats?getPreciseBacklog=true"), &what).await?.unwrap_or_default();
            let cursor = &stats["subscriptions"][COMPACTION_CURSOR];
            let is_due =
                if cursor.is_null() { &stats["storageSize"] } else { &cursor["msgBacklog"] }.as_i64() > Some(0);
            if is_due {
                let answer = self.call(Method::PUT, &format!("{path}/compaction"), &what, Checked::No).await?;
                if answer.status != StatusCode::CONFLICT {
                    self.check_status(&answer, &what)?;
                }
            }
            let has_ended = (cursor.is_null() && !is_due) || self.wait_for_compaction(system_topic).await?;
            if !(is_due && has_ended) {
                return Ok(has_ended);
            }
        }
        Ok(false)
    }
}
