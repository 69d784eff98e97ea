//! Admits scans and actions to a Pulsar namespace, and has it released after the last of them.
//!
//! A request to a namespace that was just released preloads topics. Processes therefore record in the store which woken
//! namespaces they use. The same record lets a later process release what a crashed one has left.

mod claim;
mod record;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};
use trimtab_bus::{MemoryStore, wall_clock_ms};
use trimtab_events::internal::load::WakeFacts;
use trimtab_policy::internal::load::{exposes_all_topics, is_held, may_load, needs_topics};
use trimtab_policy::rules::exclude::Ruled;
use trimtab_policy::{Context, Policy};
use trimtab_runtime::worker::Failure;
use trimtab_target_api::internal::loading::{Loading, Release};
use trimtab_target_api::{Class, TargetError};

pub use self::claim::Claim;
pub(crate) use self::record::KEY_PREFIX;
use self::record::Record;
use crate::activity::{Activity, ScanHistory};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The minutes between the attempts to release a namespace. After the last one, it counts as used by clients.
const RETRY_MINUTES: [i64; 4] = [1, 4, 15, 60];
/// The time that a reconnecting reader gets before an unconfirmed release is checked.
const CONFIRM_AFTER_MS: i64 = 2_000;
const MAX_CONFIRMATIONS: usize = 15;

/// The answer to a request to use a namespace.
#[derive(Clone)]
pub struct Access {
    /// What the answer is based on.
    pub facts: WakeFacts,
    /// Why no request about a topic may be sent.
    pub refusal: Option<Ruled>,
    /// Prevents a release until it is dropped.
    pub claim: Option<Arc<Claim>>,
}

/// The woken namespaces of one cluster.
#[derive(Clone)]
pub struct Wakes {
    record: Record,
    /// Has the stored protections.
    activity: Option<Activity>,
}

impl Wakes {
    /// Uses the store of `activity`.
    pub fn of(activity: &Activity) -> Wakes {
        Wakes { record: Record::new(activity.store.clone(), activity.target()), activity: Some(activity.clone()) }
    }

    /// Uses the store of a scan's history, or memory if there is none.
    pub fn of_scan(history: Option<&ScanHistory>) -> Wakes {
        let in_memory = || Wakes { record: Record::new(Arc::new(MemoryStore::default()), "local"), activity: None };
        history.map_or_else(in_memory, |one| Wakes::of(&one.activity))
    }

    /// Decides whether a namespace may be woken, and claims it if so. `held` is an earlier claim on it. `None` if the
    /// namespace has no readable policies, which rules out every action.
    ///
    /// # Errors
    /// If the target cannot be read.
    pub async fn enter(
        &self,
        loading: &dyn Loading,
        name: &str,
        held: Option<Arc<Claim>>,
        policy: &Policy,
        context: &Context<'_>,
    ) -> Result<Option<Access>, TargetError> {
        let address = loading.address().filter(|_| held.is_none());
        // Read before and after the owners, because another process can release or wake the namespace in between.
        let was_recorded = address.is_some() && self.record.may_have(name).await;
        let Some(mut facts) = loading.namespace(name).await? else { return Ok(None) };
        let mut claim = held;
        if let Some(address) = address.filter(|_| !facts.namespace.is_replicated())
            && (was_recorded || !facts.is_awake || self.record.may_have(name).await)
        {
            match self.claim(name, facts.can_release.then_some(address)).await {
                Ok(new) => claim = Some(Arc::new(new)),
                Err(error) => {
                    warn!(namespace = name, %error, "cannot record a namespace in the store, so it is not released");
                    facts.can_release = false;
                }
            }
            loading.forget(name).await;
            if facts.is_awake {
                facts.is_awake = loading.namespace(name).await?.is_some_and(|fresh| fresh.is_awake);
            }
        }
        // With a claim on an awake namespace, a concurrent action may be waking it.
        if claim.is_none() || !facts.is_awake {
            loading.set_woken(name, claim.is_some() && facts.can_release).await;
        }
        if needs_topics(&facts, policy, context) {
            let mut topics = loading.topics(name).await?;
            // An awake namespace can show whether topic policies secure its holds.
            if facts.allows_reads() && loading.address().is_some() {
                let unread = Arc::make_mut(&mut topics).iter_mut().filter(|one| one.own.is_none());
                for one in unread.filter(|one| is_held(&one.topic, policy, context)).collect::<Vec<_>>() {
                    one.own = loading.own_policies(&one.topic).await?.map(Box::new);
                }
            }
            facts.topics = Some(topics);
        }
        let mut refusal = may_load(&facts, None, policy, context).err();
        // A scan has read the protections at its start, which can be hours ago.
        if let Some(activity) = self.activity.as_ref().filter(|_| refusal.is_none() && loading.address().is_some())
            && exposes_all_topics(&facts, policy, context)
        {
            let unread = |e| TargetError::new(Class::Transient, format!("reading the protections of {name}"), e);
            let current = policy.with_stored(activity.load_protections().await.map_err(unread)?);
            refusal = may_load(&facts, None, &current, context).err();
        }
        Ok(Some(Access { refusal, facts, claim }))
    }

    /// Adds a user of the namespace, and waits for the end of a release that is in progress.
    async fn claim(&self, name: &str, address: Option<String>) -> Result<Claim, Failure> {
        let claim = Claim::new(&self.record, name);
        let add = self.record.update(name, |entry| {
            entry.users.push(claim.holder());
            entry.addresses.extend(address.clone());
            (entry.attempts, entry.retry_ms) = (0, 0);
            entry.releaser.is_some()
        });
        let mut is_releasing = add.await?;
        while is_releasing {
            tokio::time::sleep(POLL_INTERVAL).await;
            is_releasing = self.record.entry(name).await?.releaser.is_some();
        }
        Ok(claim)
    }

    /// Releases every namespace that trimtab has woken and no process uses. Failures are logged and retried by a later
    /// call.
    pub async fn release_unused(&self, loading: &dyn Loading) {
        let Some(address) = loading.address() else { return };
        let all = async {
            for (name, entry) in self.record.prune().await? {
                if entry.is_due(&address, wall_clock_ms()) {
                    self.release(loading, &name, &address).await?;
                }
            }
            Ok::<_, Failure>(())
        };
        if let Err(error) = all.await {
            warn!(%error, "cannot release the namespaces that were woken; the next scan retries");
        }
    }

    /// As [`Wakes::release_unused`], and waits until the releases are confirmed. Call it at the end of a scan or command.
    pub async fn release_and_confirm(&self, loading: &dyn Loading) {
        let Some(address) = loading.address() else { return };
        // Releases that other processes begin meanwhile must not prolong the wait.
        let mut awaited: Option<BTreeSet<String>> = None;
        for _ in 0..MAX_CONFIRMATIONS {
            self.release_unused(loading).await;
            let Ok(mut pending) = self.record.prune().await else { break };
            let now_ms = wall_clock_ms();
            pending.retain(|_, entry| entry.retry_ms > 0 && entry.is_due(&address, now_ms + CONFIRM_AFTER_MS));
            let awaited = awaited.get_or_insert_with(|| pending.keys().cloned().collect());
            let Some(due_ms) = awaited.iter().filter_map(|name| Some(pending.get(name)?.retry_ms)).max() else {
                return;
            };
            tokio::time::sleep(Duration::from_millis((due_ms - now_ms).max(0).unsigned_abs())).await;
        }
        warn!("cannot confirm the release of every namespace that was woken; the next scan retries");
    }

    async fn release(&self, loading: &dyn Loading, name: &str, address: &str) -> Result<(), Failure> {
        let claim = Claim::new(&self.record, name);
        let begin = self.record.update(name, |entry| {
            entry.is_due(address, wall_clock_ms()).then(|| entry.releaser = Some(claim.holder()))
        });
        if begin.await?.is_none() {
            return Ok(());
        }
        let wanted = CancellationToken::new();
        let watch = async {
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                if !self.record.entry(name).await.is_ok_and(|entry| entry.users.is_empty()) {
                    wanted.cancel();
                }
            }
        };
        let result = tokio::select! { result = loading.release(name, &wanted) => result, never = watch => never };
        loading.forget(name).await;
        let result = result.unwrap_or_else(|error| Release::Blocked(error.to_string()));
        match &result {
            Release::Blocked(cause) => warn!(
                namespace = name,
                cause, "cannot release a namespace yet; in a few minutes, run a scan that asks brokers"
            ),
            Release::InUse => info!(namespace = name, "did not release a namespace, because it is in use"),
            result => debug!(namespace = name, ?result, "tried to release a namespace"),
        }
        let end = self.record.update(name, |entry| {
            entry.releaser = None;
            let last = RETRY_MINUTES.last().filter(|_| result != Release::InUse);
            match RETRY_MINUTES.get(entry.attempts).or(last).filter(|_| result != Release::Done) {
                _ if !entry.users.is_empty() => {}
                _ if result == Release::Unconfirmed => entry.retry_ms = wall_clock_ms() + CONFIRM_AFTER_MS,
                Some(minutes) => {
                    (entry.attempts, entry.retry_ms) = (entry.attempts + 1, wall_clock_ms() + minutes * 60_000)
                }
                None => entry.addresses.clear(),
            }
        });
        end.await
    }
}
