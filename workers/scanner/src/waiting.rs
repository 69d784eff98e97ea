//! Decides whether a scan request must wait, and merges it into one that already does.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use tracing::info;
use trimtab_events::{Event, ScanRequest, Trigger};
use trimtab_runtime::worker::{Failure, Publisher};
use trimtab_state::internal::scans::REQUEST_HEARTBEAT_MS;
use trimtab_state::scans::LEADER_SILENCE_MS;
use uuid::Uuid;

use crate::scanner::Scanner;
use crate::triggers::trail::record_merge;

/// The longest delay before a waiting request is retried. It is short, because many short scans may be waiting.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Executors count as idle when they have started no action for this long.
const EXECUTOR_IDLE: Duration = Duration::from_secs(3);

/// What this process knows about waiting requests.
#[derive(Default)]
pub(crate) struct Waiting {
    heartbeats: BTreeMap<Uuid, Instant>,
    /// The last full scan with the number of its started actions, and when that was first read.
    started_actions: Option<((Uuid, u64), Instant)>,
}

impl Scanner {
    /// Defers a request, or acknowledges it if another one waits for the same scope.
    pub(crate) async fn wait_for_turn(
        &self,
        event: &Event,
        request: &ScanRequest,
        publisher: &Publisher,
    ) -> Result<(), Failure> {
        let is_registered = {
            let heartbeats = &mut self.waiting.lock().heartbeats;
            heartbeats.retain(|_, at| at.elapsed() < Duration::from_millis(REQUEST_HEARTBEAT_MS));
            heartbeats.contains_key(&request.id)
        };
        if !is_registered {
            if let Some(scan) = self.of_target().wait_or_merge(request, self.now_ms()).await? {
                info!(request = %request.id, %scan, "merged a request into the scan that waits for the same scope");
                record_merge(event, publisher, scan).await;
                return Ok(());
            }
            self.waiting.lock().heartbeats.insert(request.id, Instant::now());
        }
        let why = format!("an earlier scan of {} is not finished", self.parts.target);
        let delay = self.redelivery_delay(event.time.as_millisecond()).min(RETRY_DELAY);
        self.defer_event(event, delay, why, publisher).await
    }

    /// Whether a timer's request should let the executors finish the last full scan. Its scan would propose the same
    /// actions, and take half of their metadata rate.
    pub(crate) async fn yields_to_executors(&self, event: &Event, request: &ScanRequest) -> Result<bool, Failure> {
        let waited_ms = self.now_ms().abs_diff(event.time.as_millisecond());
        if request.trigger != Trigger::Timer || waited_ms > LEADER_SILENCE_MS.unsigned_abs() {
            return Ok(false);
        }
        let recent = self.of_target().recent().await?;
        let Some(last) = recent.last_full().filter(|last| last.runnable > 0) else { return Ok(false) };
        let started = (last.id, self.scans.budget(last.id).await?.acts);
        let known = &mut self.waiting.lock().started_actions;
        known.take_if(|(known, _)| *known != started);
        Ok(started.1 < last.runnable && known.get_or_insert((started, Instant::now())).1.elapsed() < EXECUTOR_IDLE)
    }
}
