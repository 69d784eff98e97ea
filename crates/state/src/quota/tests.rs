use trimtab_bus::SqliteStore;
use trimtab_target_api::Calls;

use super::*;

fn wants(wants: f64, wants_at_once: usize) -> Demand {
    Demand { wants, wants_at_once }
}

/// Sends heartbeats from all members until the grants are stable.
fn converge(allocation: &mut Allocation, all: &[(&str, Demand)], at_once: usize) -> Vec<(f64, usize)> {
    let heartbeat = |allocation: &mut Allocation, name: &str, wants: Demand| {
        let Grant { share, at_once } = allocation.next_grant(name, wants, at_once);
        allocation.members.insert(name.to_owned(), Member { share, at_once, at_ms: 0, wants });
        (share, at_once)
    };
    for _ in 0..2 {
        for (name, wants) in all {
            heartbeat(allocation, name, *wants);
        }
    }
    let rounded = |(share, at_once): (f64, usize)| ((share * 1000.0).round() / 1000.0, at_once);
    all.iter().map(|(name, wants)| rounded(heartbeat(allocation, name, *wants))).collect()
}

#[test]
fn shares_never_add_up_to_more_than_the_limit() {
    let mut allocation = Allocation::default();
    let members = ["a", "b", "c", "d", "e"];
    let mut state: u64 = 7;
    for _ in 0..10_000 {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        let member = members[(state >> 33) as usize % members.len()];
        if state >> 60 == 3 {
            allocation.members.remove(member);
            continue;
        }
        let asked = wants((state >> 50 & 7) as f64 / 7.0, (state >> 40 & 7) as usize);
        let Grant { share, at_once } = allocation.next_grant(member, asked, 4);
        allocation.members.insert(member.to_owned(), Member { share, at_once, at_ms: 0, wants: asked });
        let sum: f64 = allocation.members.values().map(|m| m.share).sum();
        let slots: usize = allocation.members.values().map(|m| m.at_once).sum();
        assert!(sum <= 1.0 + 1e-9 && share >= 0.0 && slots <= 4, "{allocation:?}");
    }
    let all: Vec<_> = members.iter().map(|name| (*name, wants(1.0, 8))).collect();
    let mut grants = converge(&mut allocation, &all, 4);
    grants.sort_by_key(|(_, at_once)| *at_once);
    assert_eq!(grants, [(0.2, 0), (0.2, 1), (0.2, 1), (0.2, 1), (0.2, 1)]);
}

#[test]
fn busy_member_gets_unused_quota() {
    let mut allocation = Allocation::default();
    let mut of = |a: Demand, b: Demand| {
        let grants = converge(&mut allocation, &[("a", a), ("b", b)], 4);
        (grants[0], grants[1])
    };
    let (idle, some, all) = (wants(0.0, 0), wants(0.16, 1), wants(1.0, 8));
    assert_eq!(of(idle, idle), ((0.5, 2), (0.5, 2)));
    assert_eq!(of(all, idle), ((0.99, 3), (0.01, 1)));
    assert_eq!(of(all, some), ((0.84, 3), (0.16, 1)));
    assert_eq!(of(all, all), ((0.5, 2), (0.5, 2)));
    assert_eq!(of(idle, all), ((0.01, 1), (0.99, 3)));
    assert_eq!(of(some, idle).0.1, 2);
}

#[test]
fn busy_member_keeps_only_slot() {
    let mut allocation = Allocation::default();
    assert_eq!(converge(&mut allocation, &[("b", wants(1.0, 3))], 1), [(1.0, 1)]);
    let grants = converge(&mut allocation, &[("a", wants(1.0, 3)), ("b", wants(1.0, 3))], 1);
    assert_eq!(grants, [(0.5, 0), (0.5, 1)]);
    let grants = converge(&mut allocation, &[("a", wants(1.0, 3)), ("b", wants(0.0, 0))], 1);
    assert_eq!(grants, [(0.99, 1), (0.01, 0)]);
}

fn member(store: &Arc<dyn Store>, name: &str, calls: &Arc<Calls>) -> Quota {
    Quota::new(store.clone(), "x", name, calls.clone(), Clock::system()).expect("a usable limit")
}

/// A silent member must also obtain a new grant when it returns.
#[tokio::test(start_paused = true)]
async fn silent_member_stops_before_its_quota_is_reassigned() {
    let directory = tempfile::tempdir().unwrap();
    let store: Arc<dyn Store> = Arc::new(SqliteStore::open(directory.path().join("state.db")).unwrap());
    let calls = || Arc::new(Calls::new(20.0, Some(4)).unwrap());
    let (ours, theirs) = (calls(), calls());
    let (silent, other) = (member(&store, "silent", &ours), member(&store, "other", &theirs));
    assert!(!silent.may_start());
    assert_eq!(silent.heartbeat().await.unwrap(), 1.0);
    assert!(silent.may_start());
    let mut stopped = None;
    for step in 0..60 {
        let share = other.heartbeat().await.unwrap();
        if stopped.is_none() && !silent.may_start() {
            stopped = Some(step);
            let to = ours.to("broker").unwrap();
            assert!(tokio::time::timeout(Duration::from_millis(1), to.slot()).await.is_err());
        }
        if share > 0.0 {
            assert!(stopped.is_some_and(|stopped| stopped + 5 < step), "{stopped:?} {step}");
            assert_eq!(step, 20, "a quota expires after 10 s");
            assert_eq!((share, silent.heartbeat().await.unwrap()), (1.0, 0.0));
            assert!(!silent.may_start());
            return;
        }
        tokio::time::advance(Duration::from_millis(500)).await;
    }
    panic!("the quota was never taken over");
}

#[tokio::test]
async fn damaged_document_is_replaced_with_one_warning() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let _logging =
        tracing::subscriber::set_default(tracing_subscriber::fmt().with_writer(log.reopen().unwrap()).finish());
    let store: Arc<dyn Store> = Arc::new(trimtab_bus::MemoryStore::default());
    store.put(BUCKET, "x", b"{", Expect::Absent).await.unwrap();
    let quota = member(&store, "one", &Arc::new(Calls::new(20.0, None).unwrap()));
    assert_eq!([quota.heartbeat().await.unwrap(), quota.heartbeat().await.unwrap()], [1.0; 2]);
    let log = std::fs::read_to_string(log).unwrap();
    assert_eq!(log.lines().filter(|line| line.contains("WARN") && line.contains("limits/x")).count(), 1, "{log}");
}
