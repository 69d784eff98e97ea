//! Keeps the claim on a woken namespace between a burst of actions, and releases the namespace afterwards.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;
use trimtab_policy::{Context, Policy};
use trimtab_state::activity::Activity;
use trimtab_state::internal::wakes::{Access, Claim, Wakes};
use trimtab_target_api::internal::loading::namespace_of;
use trimtab_target_api::{Act, TargetError};

/// A release reads every topic of the namespace, so it waits this long for a further action.
const LINGER: Duration = Duration::from_secs(2);
/// How often an idle executor looks for namespaces that an earlier attempt or another process has left.
const RETRY_EVERY: Duration = Duration::from_secs(60);

/// The namespaces that one executor uses.
pub struct Namespaces {
    act: Arc<dyn Act>,
    wakes: Wakes,
    /// Each with the time at which it was last in use.
    claims: Mutex<HashMap<String, (Arc<Claim>, Instant)>>,
    /// The time of the last release. Locked during one.
    released: Mutex<Instant>,
    timer: OnceLock<()>,
}

impl Namespaces {
    /// Records its claims in the store of `activity`.
    pub fn new(act: Arc<dyn Act>, activity: &Activity) -> Arc<Namespaces> {
        let (claims, timer) = Default::default();
        Arc::new(Namespaces { act, wakes: Wakes::of(activity), claims, released: Mutex::new(Instant::now()), timer })
    }

    /// Call it before any read of `subject`, and keep the result until the last one. `None` if nothing can be woken.
    ///
    /// # Errors
    /// If the target cannot be read.
    pub async fn enter(
        self: &Arc<Self>,
        subject: &str,
        policy: &Policy,
        context: &Context<'_>,
    ) -> Result<Option<Access>, TargetError> {
        let Some((loading, name)) = self.act.loading().zip(namespace_of(subject)) else { return Ok(None) };
        self.timer.get_or_init(|| drop(tokio::spawn(Namespaces::release_when_idle(Arc::downgrade(self)))));
        let held = self.claims.lock().await.get(name).map(|(claim, _)| claim.clone());
        let access = Box::pin(self.wakes.enter(loading, name, held, policy, context)).await?;
        if let Some(claim) = access.as_ref().and_then(|access| access.claim.clone()) {
            self.claims.lock().await.insert(name.to_owned(), (claim, Instant::now()));
        }
        Ok(access)
    }

    /// Releases every namespace that no action is using.
    pub async fn release(&self) {
        self.claims.lock().await.clear();
        self.release_unused().await;
    }

    async fn release_unused(&self) {
        let mut released = self.released.lock().await;
        if let Some(loading) = self.act.loading() {
            self.wakes.release_and_confirm(loading).await;
        }
        *released = Instant::now();
    }

    /// Returns whether a claim was dropped.
    async fn drop_idle_claims(&self) -> bool {
        let mut claims = self.claims.lock().await;
        let in_use = claims.values_mut().filter(|(claim, _)| Arc::strong_count(claim) > 1);
        in_use.for_each(|(_, used)| *used = Instant::now());
        claims.extract_if(|_, (_, used)| used.elapsed() >= LINGER).count() > 0
    }

    async fn release_when_idle(this: Weak<Namespaces>) {
        loop {
            tokio::time::sleep(LINGER / 2).await;
            let Some(this) = this.upgrade() else { return };
            if this.drop_idle_claims().await || this.released.lock().await.elapsed() >= RETRY_EVERY {
                this.release_unused().await;
            }
        }
    }
}
