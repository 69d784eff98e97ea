//! Shares one rate limit, on metadata operations or on calls to brokers or hubs, among all workers of a cluster without
//! a central coordinator.
//!
//! Each member holds a quota, and the quotas are listed in one small document. They never add up to more than the
//! limit: a new member starts with what is unallocated, which may be nothing, and gets its fair share once the others
//! have reduced theirs. A member that needs less than its fair share leaves the rest to the others.
//!
//! Each heartbeat leases the quota for 6 s. A member that is paused or cannot reach the store stops starting operations
//! before the others take over its quota. Each member measures these timeouts locally, so clocks need not agree.

mod allocation;
mod limited;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::{debug, warn};
use trimtab_bus::{Expect, Store};
use trimtab_runtime::clock::Clock;
use trimtab_runtime::timers;
use trimtab_runtime::worker::Failure;
use trimtab_target_api::{Class, RateLimitError};

use self::allocation::{Allocation, Demand, Grant, IDLE_SHARE, Member};
pub use self::limited::{Limited, Paced};
#[allow(deprecated, reason = "released name")]
pub use crate::compat::{Share, Sharing};
use crate::documents::{put_if, too_many_conflicts};
use crate::internal::{PausedWorker, Precondition};

/// A `worker` that fetches no events while one of the quotas in `shares` is empty, so that the members with a quota
/// get them.
pub type QuotaWorker = PausedWorker<Quota>;

/// The bucket of the quota documents.
pub const BUCKET: &str = "limits";

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// The heartbeat interval of a member that has no quota.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// How long a member's quota stays reserved after its last heartbeat.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(10);

/// A heartbeat that is this old by the local clock has expired, even if this member has only just read it. No action
/// runs where clocks differ this much.
const MAX_HEARTBEAT_AGE_MS: i64 = 10 * 60 * 1000;

/// How long a quota may be used after a heartbeat. Must be well below `HEARTBEAT_TIMEOUT`.
const LEASE_DURATION: Duration = Duration::from_secs(6);

/// One member's part of a shared limit. [`Quota::leave`] releases it.
pub struct Quota {
    store: Arc<dyn Store>,
    key: String,
    member: String,
    limited: Arc<dyn Limited>,
    clock: Clock,
    state: Mutex<State>,
}

struct State {
    /// The current grant, which is valid until `until`.
    grant: Grant,
    until: Instant,
    /// The operation count at the last heartbeat, which was at `heartbeat_at`.
    made: u64,
    heartbeat_at: Instant,
    /// The last heartbeat of each member, and when this member first read it.
    heartbeats: HashMap<String, (i64, Instant)>,
}

impl Precondition for Quota {
    const DEFERS_FAILURES: bool = false;

    fn is_met(&self) -> bool {
        self.may_start()
    }
}

impl Quota {
    /// Creates a member of the limit stored under `key`. No operation can start until [`Quota::heartbeat`] has obtained
    /// a grant.
    ///
    /// # Errors
    /// If the limit is invalid.
    pub fn new(
        store: Arc<dyn Store>,
        key: &str,
        member: &str,
        limited: Arc<dyn Limited>,
        clock: Clock,
    ) -> Result<Quota, RateLimitError> {
        let (now, grant) = (Instant::now(), Grant { share: 0.0, at_once: 0 });
        limited.lend(grant.share, grant.at_once, now)?;
        let state = State { grant, until: now, made: limited.made(), heartbeat_at: now, heartbeats: HashMap::new() };
        Ok(Quota { store, key: key.to_owned(), member: member.to_owned(), limited, clock, state: state.into() })
    }

    /// Whether the member holds an unexpired grant that allows any operation.
    pub fn may_start(&self) -> bool {
        let state = self.state.lock();
        let some = state.grant.share > 0.0 && (state.grant.at_once > 0 || self.limited.at_once().is_none());
        some && Instant::now() < state.until
    }

    /// How long ago the quota expired without being renewed.
    pub fn expired_for(&self) -> Duration {
        Instant::now().saturating_duration_since(self.state.lock().until)
    }

    /// Estimates the demand since the last heartbeat: the whole limit if a task is waiting, otherwise twice the usage.
    /// It is rounded up in steps, so that quotas do not change constantly.
    fn estimate_demand(&self) -> Demand {
        let (made, now, (used, waiting)) = (self.limited.made(), Instant::now(), self.limited.under_way());
        let mut state = self.state.lock();
        let since = made.saturating_sub(state.made) as f64 / (now - state.heartbeat_at).as_secs_f64().max(0.001);
        (state.made, state.heartbeat_at) = (made, now);
        let twice = if self.limited.rate() > 0.0 { 2.0 * since / self.limited.rate() } else { 0.0 };
        let steps = std::iter::successors(Some(IDLE_SHARE), |wants| Some(wants * 2.0)).take_while(|wants| *wants < 1.0);
        let some = steps.into_iter().find(|wants| *wants >= twice).unwrap_or(1.0);
        let wants = if self.limited.awaited() { 1.0 } else { some };
        let busy = self.limited.awaited() || since > 0.0;
        Demand { wants, wants_at_once: (used + waiting).max(usize::from(busy)) }
    }

    /// Removes the members whose heartbeat has timed out. The timeout is measured locally, because clocks differ.
    fn remove_expired_members(&self, allocation: &mut Allocation) {
        let (mut state, now, now_ms) = (self.state.lock(), Instant::now(), self.clock.now_ms());
        state.heartbeats.retain(|name, _| allocation.members.contains_key(name));
        allocation.members.retain(|name, member| {
            let last = state.heartbeats.entry(name.clone()).or_insert((member.at_ms, now));
            if last.0 != member.at_ms {
                *last = (member.at_ms, now);
            }
            let gone = now - last.1 >= timers::scaled(HEARTBEAT_TIMEOUT)
                || now_ms.saturating_sub(member.at_ms) > MAX_HEARTBEAT_AGE_MS;
            *name == self.member || !gone
        });
    }

    fn apply_grant(&self, grant: Grant, until: Instant) -> Result<(), Failure> {
        let mut state = self.state.lock();
        (state.grant, state.until) = (grant, until);
        self.limited.lend(grant.share, grant.at_once, until).map_err(|e| Failure::new(Class::Invalid, e))
    }

    /// Sends a heartbeat and renews the grant. Returns the granted fraction of the rate, from 0 to 1.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn heartbeat(&self) -> Result<f64, Failure> {
        let wants = self.estimate_demand();
        for _ in 0..100 {
            let begun = Instant::now();
            let (mut allocation, expect) = self.read_allocation().await?;
            self.remove_expired_members(&mut allocation);
            let grant = allocation.next_grant(&self.member, wants, self.limited.at_once().unwrap_or(0));
            // Apply a reduction before other members can read it, and an increase only after it is stored.
            let (had, until) = {
                let state = self.state.lock();
                (state.grant, state.until)
            };
            let kept = Grant { share: grant.share.min(had.share), at_once: grant.at_once.min(had.at_once) };
            self.apply_grant(kept, until)?;
            let held = grant.at_once.max(self.limited.under_way().0);
            let before = allocation.members.get(&self.member).map_or(i64::MIN, |member| member.at_ms);
            let at_ms = self.clock.now_ms().max(before.saturating_add(1));
            allocation.members.insert(self.member.clone(), Member { share: grant.share, at_once: held, at_ms, wants });
            if put_if(self.store.as_ref(), BUCKET, &self.key, &allocation, expect).await? {
                self.apply_grant(grant, begun + timers::scaled(LEASE_DURATION))?;
                return Ok(grant.share);
            }
        }
        Err(too_many_conflicts(BUCKET, &self.key))
    }

    async fn read_allocation(&self) -> Result<(Allocation, Expect), Failure> {
        let Some(document) = self.store.get(BUCKET, &self.key).await? else {
            return Ok((Allocation::default(), Expect::Absent));
        };
        let allocation = serde_json::from_slice(&document.value).unwrap_or_else(|error| {
            warn!(
                %error,
                "replacing the damaged quota document {BUCKET}/{}, so its rate limit may be exceeded briefly; if this \
                 repeats, check what else writes to the store",
                self.key
            );
            Allocation::default()
        });
        Ok((allocation, Expect::Revision(document.revision)))
    }

    /// Sends heartbeats until the future is dropped.
    pub async fn run_heartbeats(&self) {
        loop {
            if let Err(e) = self.heartbeat().await {
                let until = self.state.lock().until;
                match until > Instant::now() {
                    true => debug!(key = self.key, error = %e, "cannot renew the rate limit quota; retrying"),
                    false => {
                        warn!(key = self.key, error = %e, "cannot renew the rate limit quota; operations are paused")
                    }
                }
            }
            let interval = if self.may_start() { HEARTBEAT_INTERVAL } else { RETRY_INTERVAL };
            tokio::time::sleep(timers::scaled(interval)).await;
        }
    }

    /// Releases the quota. No further operation can start.
    ///
    /// # Errors
    /// If the store fails. The quota then expires after 10 s.
    pub async fn leave(&self) -> Result<(), Failure> {
        self.apply_grant(Grant { share: 0.0, at_once: 0 }, Instant::now())?;
        for _ in 0..10 {
            let (mut allocation, expect) = self.read_allocation().await?;
            allocation.members.remove(&self.member);
            if put_if(self.store.as_ref(), BUCKET, &self.key, &allocation, expect).await? {
                break;
            }
        }
        Ok(())
    }
}
