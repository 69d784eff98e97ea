//! The scan requests that wait for their turn. One waits for each scope, and later ones are merged into it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trimtab_events::{ScanRequest, Trigger};
use trimtab_runtime::worker::Failure;
use uuid::Uuid;

use super::gate::gate_key;
use super::recent::TargetScans;
use super::record::{ScanKind, scope_key};

/// How often a waiting request shows that the bus still has it. It counts as lost after three times as long.
pub const REQUEST_HEARTBEAT_MS: u64 = 20_000;
/// The limit for scopes, and for requesters. Further requests wait without being merged.
const MAX_ENTRIES: usize = 1000;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct WaitingRequest {
    id: Uuid,
    pub(crate) kind: ScanKind,
    pub(crate) since_ms: i64,
    heartbeat_ms: i64,
}

impl WaitingRequest {
    fn is_alive(&self, now_ms: i64) -> bool {
        now_ms.abs_diff(self.heartbeat_ms) <= 3 * REQUEST_HEARTBEAT_MS
    }
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Requests {
    /// By kind and scope.
    waiting: BTreeMap<String, WaitingRequest>,
    /// The merged requests whose requester may wait for a gate. The next scan of the scope serves them if theirs fails.
    merged: BTreeMap<Uuid, MergedRequest>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct MergedRequest {
    key: String,
    scan: Uuid,
    is_timer: bool,
}

fn key_of(request: &ScanRequest) -> String {
    // The scan for a confirmation runs only approved actions, so it cannot serve another trigger.
    let origin = if request.trigger == Trigger::Revisit { "again/" } else { "" };
    format!(
        "{origin}{:?}/{}",
        ScanKind::of(request.trigger, &request.scope),
        scope_key(&request.target, &request.scope)
    )
}

pub(super) fn requests_key(target: &str) -> String {
    format!("progress/requests/{target}")
}

impl TargetScans<'_> {
    async fn requests(&self) -> Result<Requests, Failure> {
        Ok(self.scans.get_shared(requests_key(self.target)).await?.unwrap_or_default())
    }

    async fn update_requests<R>(&self, update: impl FnMut(&mut Requests) -> R) -> Result<R, Failure> {
        self.scans.update_if_changed(&requests_key(self.target), update).await
    }

    /// Lets a request wait. Returns the scan that serves it instead, if one already waits.
    pub async fn wait_or_merge(&self, request: &ScanRequest, now_ms: i64) -> Result<Option<Uuid>, Failure> {
        let (id, key, kind) = (request.id, key_of(request), ScanKind::of(request.trigger, &request.scope));
        let needs_gate = !matches!(request.trigger, Trigger::Alert | Trigger::Http | Trigger::Nats | Trigger::Revisit);
        self.update_requests(|Requests { waiting, merged }| {
            waiting.retain(|_, other| other.id == id || other.is_alive(now_ms));
            if waiting.len() >= MAX_ENTRIES && !waiting.contains_key(&key) {
                return None;
            }
            let own = WaitingRequest { id, kind, since_ms: now_ms, heartbeat_ms: now_ms };
            let first = waiting.entry(key.clone()).or_insert(own);
            if first.id == id {
                first.heartbeat_ms = now_ms;
                return None;
            }
            // Only the follower waits for a timer's scan, and it requests one at a time.
            let is_timer = request.trigger == Trigger::Timer;
            merged.retain(|_, other| !(is_timer && other.is_timer && other.key == key));
            if needs_gate {
                if merged.len() >= MAX_ENTRIES {
                    return None;
                }
                merged.insert(id, MergedRequest { key: key.clone(), scan: first.id, is_timer });
            }
            Some(first.id)
        })
        .await
    }

    /// Ends the wait of a request. Call it before its scan reads anything, so that a later request gets fresh data.
    pub async fn start_request(&self, request: &ScanRequest) -> Result<(), Failure> {
        let key = key_of(request);
        self.update_requests(|Requests { waiting, merged }| {
            waiting.retain(|_, other| other.id != request.id);
            merged.remove(&request.id);
            merged.values_mut().filter(|one| one.key == key).for_each(|one| one.scan = request.id);
        })
        .await
    }

    /// Copies the gate of a finished scan to the ids of the requests that were merged into it.
    pub async fn answer_merged(&self, scan: Uuid) -> Result<(), Failure> {
        let mut merged = self.requests().await?.merged;
        merged.retain(|_, one| one.scan == scan);
        if merged.is_empty() {
            return Ok(());
        }
        let Some(gate) = self.scans.gate(scan).await? else { return Ok(()) };
        for request in merged.keys() {
            let copy = |stored: Option<super::Gate>| Ok((stored.is_none().then(|| gate.clone()), ()));
            self.scans.compare_and_set(&gate_key(*request), copy).await?;
        }
        self.update_requests(|requests| requests.merged.retain(|request, _| !merged.contains_key(request))).await
    }

    /// The unfinished scan that a request was merged into.
    pub async fn merged_into(&self, request: Uuid) -> Result<Option<Uuid>, Failure> {
        Ok(self.requests().await?.merged.get(&request).map(|merged| merged.scan))
    }

    pub(crate) async fn waiting_requests(&self, now_ms: i64) -> Result<Vec<WaitingRequest>, Failure> {
        Ok(self.requests().await?.waiting.into_values().filter(|request| request.is_alive(now_ms)).collect())
    }
}
