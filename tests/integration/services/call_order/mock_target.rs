//! A recording target with one shard and one candidate.

use std::sync::Mutex;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use trimtab_events::{Candidate, Decision, Scope};
use trimtab_targets::{Act, Effect, Inventory, Item, Permit, ReadsOf, Record, TargetError};

use super::backends::target_call;
use super::recorder::Recorder;

pub(super) const SHARD: &str = "acme/a";

type Reply<'a, T> = BoxFuture<'a, Result<T, TargetError>>;

pub(super) struct MockTarget {
    pub(super) calls: Recorder,
    pub(super) current: Mutex<Option<Candidate>>,
    /// Replaces `current` when an action succeeds.
    pub(super) after_action: Candidate,
    /// If set, a scan yields these and then fails.
    pub(super) before_failure: Mutex<Option<Vec<Candidate>>>,
}

impl MockTarget {
    pub(super) fn candidate(&self) -> Option<Candidate> {
        self.current.lock().unwrap().clone()
    }

    pub(super) fn set(&self, candidate: Option<Candidate>) {
        *self.current.lock().unwrap() = candidate;
    }
}

impl Inventory for MockTarget {
    fn identity(&self) -> Reply<'_, String> {
        Box::pin(async { Ok("mock".to_owned()) })
    }

    fn shards<'a>(&'a self, _: &'a Scope) -> Reply<'a, Vec<String>> {
        Box::pin(async { target_call(&self.calls, "list shards").await.map(|()| vec![SHARD.to_owned()]) })
    }

    fn scan<'a>(&'a self, _: &'a str, _: &'a Scope, _: ReadsOf<'a>) -> BoxStream<'a, Result<Item, TargetError>> {
        if let Some(candidates) = self.before_failure.lock().unwrap().clone() {
            let failure = TargetError::new(trimtab_targets::Class::Refused, "reading the shard", "denied");
            return Box::pin(stream::iter(candidates.into_iter().map(Item::Candidate).map(Ok).chain([Err(failure)])));
        }
        Box::pin(stream::once(async {
            target_call(&self.calls, "scan").await.map(|()| Item::Candidate(self.candidate().unwrap()))
        }))
    }

    fn observe<'a>(&'a self, _: &'a str) -> Reply<'a, Option<Candidate>> {
        Box::pin(async { target_call(&self.calls, "observe").await.map(|()| self.candidate()) })
    }

    fn operations(&self) -> u64 {
        0
    }
}

impl Act for MockTarget {
    fn act<'a>(&'a self, _: &'a Decision, _: &'a Candidate, _: &'a dyn Record, _: &'a Permit) -> Reply<'a, Effect> {
        Box::pin(async {
            target_call(&self.calls, "act").await?;
            self.set(Some(self.after_action.clone()));
            Ok(Effect::default())
        })
    }

    fn tidy<'a>(&'a self, _: &'a Decision, _: &'a Candidate, _: &'a Permit) -> Reply<'a, Effect> {
        Box::pin(async { target_call(&self.calls, "tidy").await.map(|()| Effect::default()) })
    }
}
