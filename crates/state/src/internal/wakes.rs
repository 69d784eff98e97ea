//! Admits scans and actions to a Pulsar namespace, and has it released after the last of them.
//!
//! A request to a namespace that was just released preloads topics. Processes therefore record in the store which woken
//! namespaces they use. The same record lets a later process release what a crashed one has left.

mod claim;
mod record;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};
use trimtab_bus::{MemoryStore, Store, wall_clock_ms};
use trimtab_events::internal::load::WakeFacts;
use trimtab_policy::internal::load::{is_held, may_load, needs_topics};
use trimtab_policy::rules::exclude::Ruled;
use trimtab_policy::{Context, Policy};
use trimtab_runtime::worker::Failure;
use trimtab_target_api::TargetError;
use trimtab_target_api::internal::loading::{Loading, Release};

pub use self::claim::Claim;
pub(crate) use self::record::KEY_PREFIX;
use self::record::Record;
use crate::activity::{Activity, ScanHistory};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The minutes between the attempts to release a namespace. After the last one, it counts as used by clients.
const RETRY_MINUTES: [i64; 4] = [1, 4, 15, 60];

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
pub struct Wakes(Record);

impl Wakes {
    /// Uses the store of `activity`.
    pub fn of(activity: &Activity) -> Wakes {
        Wakes::new(activity.store.clone(), activity.target())
    }

    /// Uses the store of a scan's history, or memory if there is none.
    pub fn of_scan(history: Option<&ScanHistory>) -> Wakes {
        history.map_or_else(|| Wakes::new(Arc::new(MemoryStore::default()), "local"), |one| Wakes::of(&one.activity))
    }

    fn new(store: Arc<dyn Store>, cluster: &str) -> Wakes {
        Wakes(Record::new(store, cluster))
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
        let was_recorded = address.is_some() && self.0.may_have(name).await;
        let Some(mut facts) = loading.namespace(name).await? else { return Ok(None) };
        let mut claim = held;
        if let Some(address) = address.filter(|_| !facts.namespace.is_replicated())
            && (was_recorded || !facts.is_awake || self.0.may_have(name).await)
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
        if needs_topics(&facts, policy, context) {
            let mut topics = loading.topics(name).await?;
            // An awake namespace can show whether topic policies secure its holds.
            if facts.is_awake && loading.address().is_some() {
                let unread = Arc::make_mut(&mut topics).iter_mut().filter(|one| one.own.is_none());
                for one in unread.filter(|one| is_held(&one.topic, policy, context)).collect::<Vec<_>>() {
                    one.own = loading.own_policies(&one.topic).await?.map(Box::new);
                }
            }
            facts.topics = Some(topics);
        }
        Ok(Some(Access { refusal: may_load(&facts, None, policy, context).err(), facts, claim }))
    }

    /// Adds a user of the namespace, and waits for the end of a release that is in progress.
    async fn claim(&self, name: &str, address: Option<String>) -> Result<Claim, Failure> {
        let claim = Claim::new(&self.0, name);
        let add = self.0.update(name, |entry| {
            entry.users.push(claim.holder());
            entry.addresses.extend(address.clone());
            (entry.attempts, entry.retry_ms) = (0, 0);
            entry.releaser.is_some()
        });
        let mut is_releasing = add.await?;
        while is_releasing {
            tokio::time::sleep(POLL_INTERVAL).await;
            is_releasing = self.0.entry(name).await?.releaser.is_some();
        }
        Ok(claim)
    }

    /// Releases every namespace that trimtab has woken and no process uses. Failures are logged and retried by a later
    /// call.
    pub async fn release_unused(&self, loading: &dyn Loading) {
        let Some(address) = loading.address() else { return };
        let all = async {
            for (name, entry) in self.0.prune().await? {
                if entry.is_due(&address) {
                    self.release(loading, &name, &address).await?;
                }
            }
            Ok::<_, Failure>(())
        };
        if let Err(error) = all.await {
            warn!(%error, "cannot release the namespaces that were woken; the next scan retries");
        }
    }

    async fn release(&self, loading: &dyn Loading, name: &str, address: &str) -> Result<(), Failure> {
        let claim = Claim::new(&self.0, name);
        let begin = self.0.update(name, |entry| entry.is_due(address).then(|| entry.releaser = Some(claim.holder())));
        if begin.await?.is_none() {
            return Ok(());
        }
        let wanted = CancellationToken::new();
        let watch = async {
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                if !self.0.entry(name).await.is_ok_and(|entry| entry.users.is_empty()) {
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
                cause, "cannot release a namespace, so a failover can load its topics; scan again in a few minutes"
            ),
            result => debug!(namespace = name, ?result, "tried to release a namespace"),
        }
        let end = self.0.update(name, |entry| {
            entry.releaser = None;
            let last = RETRY_MINUTES.last().filter(|_| result != Release::InUse);
            match RETRY_MINUTES.get(entry.attempts).or(last).filter(|_| result != Release::Done) {
                _ if !entry.users.is_empty() => {}
                Some(minutes) => {
                    (entry.attempts, entry.retry_ms) = (entry.attempts + 1, wall_clock_ms() + minutes * 60_000)
                }
                None => entry.addresses.clear(),
            }
        });
        end.await
    }
}
