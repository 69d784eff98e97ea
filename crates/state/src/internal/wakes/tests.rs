use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::{self, BoxFuture, FutureExt};
use futures::stream::{self, BoxStream, StreamExt};
use tokio::sync::Notify;
use trimtab_events::internal::load::{Neighbour, OwnPolicies};
use trimtab_events::{LedgerCandidate, Scope};
use trimtab_target_api::{Item, ReadsOf, Result};

use super::*;

const NAME: &str = "shop/orders";
const ADDRESS: &str = "broker";

/// Counts finished releases. Without a result, a release lasts until it is cancelled.
#[derive(Default)]
struct Target {
    result: Option<Release>,
    started: Notify,
    releases: AtomicUsize,
}

impl Loading for Target {
    fn address(&self) -> Option<String> {
        Some(ADDRESS.into())
    }

    fn namespace<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Option<WakeFacts>>> {
        future::ok(None).boxed()
    }

    fn topics<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Arc<[Neighbour]>>> {
        future::ok([].into()).boxed()
    }

    fn own_policies<'a>(&'a self, _: &'a LedgerCandidate) -> BoxFuture<'a, Result<Option<OwnPolicies>>> {
        future::ok(None).boxed()
    }

    fn scan_asleep<'a>(&'a self, _: &'a str, _: &'a Scope, _: ReadsOf<'a>) -> BoxStream<'a, Result<Item>> {
        stream::empty().boxed()
    }

    fn forget<'a>(&'a self, _: &'a str) -> BoxFuture<'a, ()> {
        future::ready(()).boxed()
    }

    fn release<'a>(&'a self, _: &'a str, wanted: &'a CancellationToken) -> BoxFuture<'a, Result<Release>> {
        Box::pin(async move {
            self.started.notify_one();
            if self.result.is_none() {
                wanted.cancelled().await;
            }
            self.releases.fetch_add(1, Ordering::Relaxed);
            Ok(self.result.clone().unwrap_or(Release::InUse))
        })
    }
}

async fn start(result: Option<Release>) -> (Wakes, Target, Claim) {
    let wakes = Wakes::of_scan(None);
    let claim = wakes.claim(NAME, Some(ADDRESS.into())).await.unwrap();
    (wakes, Target { result, ..Target::default() }, claim)
}

async fn releases(wakes: &Wakes, target: &Target) -> usize {
    wakes.release_unused(target).await;
    target.releases.load(Ordering::Relaxed)
}

#[tokio::test]
async fn namespace_is_released_once_after_its_last_user() {
    let (wakes, target, first) = start(Some(Release::Done)).await;
    let second = wakes.claim(NAME, None).await.unwrap();
    drop(first);
    assert_eq!(releases(&wakes, &target).await, 0);
    drop(second);
    assert_eq!([releases(&wakes, &target).await, releases(&wakes, &target).await], [1, 1]);
    assert!(!wakes.record.may_have(NAME).await);
}

#[tokio::test]
async fn claim_of_another_host_counts_until_it_expires() {
    let (wakes, target, _claim) = start(Some(Release::Done)).await;
    for (until_ms, expected) in [(i64::MAX, 0), (0, 1)] {
        let moved = wakes.record.update(NAME, |entry| {
            let user = &mut entry.users[0];
            (user.process, user.pid_space, user.pid, user.until_ms) = (uuid::Uuid::nil(), None, 0, until_ms);
        });
        moved.await.unwrap();
        assert_eq!(releases(&wakes, &target).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn new_user_cancels_a_release_and_waits_for_its_end() {
    let (wakes, target, _) = start(None).await;
    let enter = async {
        target.started.notified().await;
        let _claim = wakes.claim(NAME, None).await.unwrap();
        assert_eq!(target.releases.load(Ordering::Relaxed), 1);
    };
    tokio::join!(wakes.release_unused(&target), enter);
    assert!(wakes.record.entry(NAME).await.unwrap().is_due(ADDRESS, wall_clock_ms()));
}

#[tokio::test]
async fn only_a_namespace_that_stays_in_use_is_given_up() {
    for (result, attempts) in [(Release::InUse, 5), (Release::Blocked("reader".into()), 8)] {
        let (wakes, target, _) = start(Some(result)).await;
        assert_eq!([releases(&wakes, &target).await, releases(&wakes, &target).await], [1, 1]);
        for _ in 1..8 {
            wakes.record.update(NAME, |entry| entry.retry_ms = 0).await.unwrap();
            wakes.release_unused(&target).await;
        }
        assert_eq!(releases(&wakes, &target).await, attempts);
    }
}
