//! The facts that decide a load, as a snapshot has them.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::future::{self, BoxFuture, FutureExt};
use futures::stream::BoxStream;
use tokio_util::sync::CancellationToken;
use trimtab_events::internal::load::{LoadPolicies, Neighbour, OwnPolicies, WakeFacts};
use trimtab_events::{LedgerCandidate, Scope};

use super::Snapshot;
use crate::pulsar::loading::{StoredPolicies, asleep, assumed_facts, recorded_policies, user_topics};
use crate::{Inventory, Item, Reads, ReadsOf};
use trimtab_target_api::Result;
use trimtab_target_api::internal::loading::{Loading, Release};

/// The policies that have been read. They precede the topics that they apply to.
#[derive(Default)]
pub(super) struct Policies {
    pub(super) namespaces: HashMap<String, LoadPolicies>,
    pub(super) topics: StoredPolicies,
}

#[derive(Clone, Default)]
pub(super) struct SharedPolicies(Arc<Mutex<Policies>>);

impl SharedPolicies {
    pub(super) fn lock(&self) -> MutexGuard<'_, Policies> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Snapshot {
    fn recorded_policies(&self, topic: &LedgerCandidate) -> Option<OwnPolicies> {
        recorded_policies(topic, &self.policies.lock().topics, self.settings.topic_policies.is_some())
    }
}

impl Loading for Snapshot {
    fn address(&self) -> Option<String> {
        None
    }

    fn namespace<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<WakeFacts>>> {
        let policies = self.policies.lock().namespaces.get(name).cloned();
        let facts = policies.map(|policies| asleep(assumed_facts(name, policies, &self.settings)));
        future::ok(facts.map(|facts| WakeFacts { can_release: true, ..facts })).boxed()
    }

    fn topics<'a>(&'a self, namespace: &'a str) -> BoxFuture<'a, Result<Arc<[Neighbour]>>> {
        async move {
            let scope = Scope { namespace: Some(namespace.to_owned()), ..Scope::default() };
            let topics = user_topics(self.scan("", &scope, &|_| Reads::ALL)).await?;
            let own = |topic: &LedgerCandidate| self.recorded_policies(topic).map(Box::new);
            Ok(topics.into_iter().map(|topic| Neighbour { own: own(&topic), topic }).collect())
        }
        .boxed()
    }

    fn own_policies<'a>(&'a self, topic: &'a LedgerCandidate) -> BoxFuture<'a, Result<Option<OwnPolicies>>> {
        future::ok(self.recorded_policies(topic)).boxed()
    }

    fn scan_asleep<'a>(&'a self, shard: &'a str, scope: &'a Scope, reads: ReadsOf<'a>) -> BoxStream<'a, Result<Item>> {
        self.scan(shard, scope, reads)
    }

    fn forget<'a>(&'a self, _: &'a str) -> BoxFuture<'a, ()> {
        future::ready(()).boxed()
    }

    fn release<'a>(&'a self, _: &'a str, _: &'a CancellationToken) -> BoxFuture<'a, Result<Release>> {
        future::ok(Release::Done).boxed()
    }
}
