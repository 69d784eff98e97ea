//! Leases on a real nats-server.

use std::time::Duration;

use trimtab_bus::conformance::quick;
use trimtab_bus::{BusError, Expect, Store};
use trimtab_tests::time::let_pass_async;
use trimtab_tests::{eventually, nats};

use super::fixture::{Nats, start_nats};

/// Leases survive a server kill. Fencing tokens and revisions keep increasing even after a bucket is lost.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn nats_leases_survive_server_kill() {
    let mut nats = start_nats("");
    let bus = nats.bus(quick()).await;
    let store = bus.store();
    // The first TTL outlasts a slow restart. The renewal sets the short one.
    let (first_ttl, ttl) = (Duration::from_secs(600), Duration::from_secs(4));
    let mut lease = store.acquire("scan/x", "a", first_ttl).await.expect("store call succeeds").expect("lease is free");
    let revision = store.put("checkpoints", "x", b"1", Expect::Absent).await.expect("store call succeeds");
    nats.kill();
    nats.start_again();
    assert_eq!(store.acquire("scan/x", "b", ttl).await.expect("store call succeeds"), None, "still held");
    lease.ttl = ttl;
    store.renew(&mut lease, "a").await.expect("still held");
    let acquire = async || store.acquire("scan/x", "b", ttl).await.expect("store call succeeds");
    let second = eventually!(async "the lease expires", acquire().await, |lease| lease.is_some()).unwrap();
    assert!(second.fence > lease.fence);
    let client = nats.client().await;
    for bucket in ["KV_tt_lease", "KV_tt_checkpoints"] {
        client.delete_stream(bucket).await.expect("deleted");
    }
    // The first access may fail while it detects the missing bucket.
    let _ = store.get("checkpoints", "x").await;
    let _ = store.acquire("scan/x", "c", ttl).await;
    assert_eq!(store.get("checkpoints", "x").await.expect("bucket recreated"), None);
    let stale = store.put("checkpoints", "x", b"2", Expect::Revision(revision)).await;
    assert!(matches!(stale, Err(BusError::Conflict { .. })), "{stale:?}");
    assert!(store.put("checkpoints", "x", b"2", Expect::Absent).await.expect("store call succeeds") > revision);
    let third = store.acquire("scan/y", "c", ttl).await.expect("store call succeeds").expect("lease is free");
    assert!(third.fence > second.fence, "{} after {}", third.fence, second.fence);
}

/// If a write fails on a full disk, the restarted server rebuilds the bucket. A released lease comes back without its timer.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn nats_lease_that_the_server_fails_to_expire_is_taken_over() {
    let mut nats = Nats(nats::NatsRig::builder().sync_interval("2m").disk(16).start().expect("nats-server"));
    let store = nats.bus(quick()).await.store();
    let (ttl, other_ttl) = (Duration::from_secs(4), Duration::from_secs(8));
    let mut first = store.acquire("scan/x", "a", ttl).await.expect("store call succeeds").expect("lease is free");
    store.acquire("shard/x", "a", other_ttl).await.expect("store call succeeds").expect("lease is free");
    store.release(first.clone()).await.expect("released");
    // The release marker expires, and the server saves its timers when it stops.
    let_pass_async(Duration::from_secs(3)).await;
    nats.0.restart(0).expect("restarted");
    // The other lease expires while the disk is full.
    let filler = nats.0.fill_disk().expect("filled");
    let_pass_async(other_ttl).await;
    std::fs::remove_file(filler).expect("removed");
    nats.0.restart(0).expect("restarted");

    let acquire = async || store.acquire("scan/x", "b", ttl).await.ok().flatten();
    let second = eventually!(async "the lease is free", acquire().await, |lease| lease.is_some());
    assert!(second.unwrap().fence > first.fence);
    let renewed = store.renew(&mut first, "a").await;
    assert!(matches!(renewed, Err(BusError::Conflict { .. })), "{renewed:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn nats_lease_lasts_for_the_ttl_of_its_holder() {
    let nats = start_nats("");
    let store = nats.bus(quick()).await.store();
    let mut lease = store
        .acquire("scan/x", "a", Duration::from_secs(600))
        .await
        .expect("store call succeeds")
        .expect("lease is free");
    for _ in 0..5 {
        assert_eq!(store.acquire("scan/x", "b", Duration::from_secs(1)).await.expect("store call succeeds"), None);
        let_pass_async(Duration::from_secs(1)).await;
    }
    store.renew(&mut lease, "a").await.expect("still held");
}
