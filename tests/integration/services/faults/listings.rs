//! Unreliable ZooKeeper responses: each request of a plan fails once, and listings are truncated, empty or missing. A
//! node that is absent from a listing must not be treated as deleted.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, StreamExt};
use trimtab_events::{PlanItem, ScanRef, Scope, Verdict};
use trimtab_policy::{Policy, PolicyConfig};
use trimtab_scanner::plan::{PlanSummary, Planning};
use trimtab_targets::pulsar::{PulsarInventory, Settings};

use trimtab_targets::{Connection, Inventory, RateLimiter, TargetError, Zk, ZkOptions};
use trimtab_tests::proxy::zk::Op;
use trimtab_tests::proxy::zk_faults::{Call, ZkFault, ZkFaultProxy};
use trimtab_tests::shared_zookeeper::SyntheticTopics;
use trimtab_tests::trimtab::run;

use super::fixture::{Fixture, MockBrokers, TrimResponder};
use super::in_process::Coverage;

/// ZooKeeper's error codes.
const SYSTEM_ERROR: i32 = -1;
const NO_NODE: i32 = -101;
const NO_AUTH: i32 = -102;
const SESSION_EXPIRED: i32 = -112;

type Items = BTreeMap<String, (Verdict, Vec<i64>)>;

/// Plans in this process, because many plans run concurrently.
async fn plan(url: &str) -> Result<(Items, PlanSummary), TargetError> {
    plan_with(url, ZkOptions::default()).await
}

async fn plan_with(url: &str, options: ZkOptions) -> Result<(Items, PlanSummary), TargetError> {
    let connection = Connection::parse(url)?;
    let pace = Arc::new(RateLimiter::new(0.0).unwrap());
    let zk = Zk::connect(connection, options, pace).await?;
    let inventory = PulsarInventory::new(zk, Settings::default(), None);
    inventory.identity().await?;
    let policy = Policy::new(PolicyConfig { protect: Vec::new(), ..PolicyConfig::default() }, "test").unwrap();
    let planning = Planning {
        sightings: None,
        inventory: &inventory,
        policy: &policy,
        target: "pulsar",
        scope: &Scope::default(),
        now_ms: trimtab_tests::now_ms(),
        explain: false,
        watch: None,
    };
    let mut items = Items::new();
    let mut each = |item: PlanItem| drop(items.insert(item.subject, (item.verdict, item.ledgers)));
    let planned = planning.run(ScanRef { id: uuid::Uuid::nil(), fence: 0 }, &mut each).await?;
    Ok((items, planned))
}

fn actionable(items: &Items) -> Items {
    items.iter().filter(|(_, (verdict, _))| verdict.acts()).map(|(name, item)| (name.clone(), item.clone())).collect()
}

#[test]
#[ignore = "needs ZooKeeper"]
fn plan_handles_a_fault_in_any_request() {
    check_faults_in_requests(Coverage::EachKind, &ZkOptions::default());
}

fn check_faults_in_requests(coverage: Coverage, options: &ZkOptions) {
    let fixture = Fixture::shared("faults", 12);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let liar = ZkFaultProxy::start(fixture.rig.server(), |_| None).unwrap();
    let (baseline, planned) = runtime.block_on(plan(&fixture.rig.url_through(liar.address()))).unwrap();
    assert!(planned.report.complete && actionable(&baseline).len() > 5, "{baseline:?}");
    let calls = liar.calls();
    assert!(calls > 30, "{calls}");

    // Transient faults are retried. Other faults exclude the affected resources, and the plan reports that.
    let transient = [
        ZkFault::CutBefore,
        ZkFault::CutAfter,
        ZkFault::Silent,
        ZkFault::Error(SYSTEM_ERROR),
        ZkFault::Error(SESSION_EXPIRED),
    ];
    let faults_at = |number| transient.iter().chain(&[ZkFault::Error(NO_AUTH)]).map(|lie| (number, *lie)).collect();
    let all: Vec<(u64, ZkFault)> = coverage.select((0..calls).map(faults_at));
    let rig = &fixture.rig;
    let trial = |(number, lie): (u64, ZkFault)| async move {
        let liar =
            ZkFaultProxy::start(rig.server(), move |call: &Call| (call.number == number).then_some(lie)).unwrap();
        (number, lie, plan_with(&rig.url_through(liar.address()), options.clone()).await)
    };
    let ended: Vec<_> =
        runtime.block_on(async { stream::iter(all).map(trial).buffer_unordered(24).collect::<Vec<_>>().await });
    let (mut failures, mut reported, mut same) = (Vec::new(), 0, 0);
    for (number, lie, result) in &ended {
        match result {
            Err(e) => {
                reported += 1;
                if !e.to_string().contains("ZooKeeper") {
                    failures.push(format!("{number} {lie:?}: the error does not name ZooKeeper: {e}"));
                }
            }
            Ok((items, planned)) => {
                let known = planned.report.complete && planned.report.unknown == 0;
                let description = format!("{number} {lie:?}: complete {known}, {items:?}, {:?}", planned.problems);
                let acceptable = match (known, *lie) {
                    (true, _) => *items == baseline,
                    (false, ZkFault::Error(NO_AUTH)) => {
                        let reported = !planned.problems.is_empty() || planned.report.unknown > 0;
                        reported && actionable(items).iter().all(|(subject, item)| baseline.get(subject) == Some(item))
                    }
                    (false, _) => false,
                };
                if !acceptable {
                    failures.push(description);
                }
                same += usize::from(*items == baseline);
            }
        }
    }
    eprintln!("{calls} requests, {} trials: {same} with the same plan, {reported} with an error", ended.len());
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    // Requests before the first namespace are not retried, because the operator sees the error immediately.
    assert!(same * 2 > ended.len() && reported < ended.len() / 3, "{same} {reported} of {}", ended.len());
}

#[test]
#[ignore = "needs ZooKeeper"]
fn node_missing_from_listing_is_not_treated_as_deleted() {
    // The 6th of every 8 topics is held by a cursor at its start.
    let fixture = Fixture::shared("faults", 16);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (baseline, _) = runtime.block_on(plan(&fixture.metadata_url())).unwrap();
    let held = fixture.topic(5);
    assert_eq!(baseline[&held].0, Verdict::Blocked);
    let topics = "/managed-ledgers/faults/n0000/persistent";
    let cursors = fixture.node(5);
    let cursor = format!("{cursors}/s");
    let names = |first, true_count| ZkFault::Names { first, true_count };
    // The path, the operation, the injected response, and whether the plan is still complete.
    let cases: Vec<(&str, Op, ZkFault, bool)> = vec![
        (topics, Op::GetChildren2, names(0, true), false),
        (topics, Op::GetChildren2, names(7, true), false),
        // A listing that matches its child count looks correct. It can only make the plan smaller.
        (topics, Op::GetChildren2, names(0, false), true),
        (topics, Op::GetChildren2, names(7, false), true),
        (topics, Op::GetChildren2, ZkFault::Error(NO_NODE), true),
        ("/managed-ledgers/faults", Op::GetChildren2, names(0, false), true),
        // A cursor that is not listed, or is listed but cannot be found, still holds its topic.
        (&cursors, Op::GetChildren2, names(0, true), false),
        // This listing matches its child count, but is older than the node that was read before it.
        (&cursors, Op::GetChildren2, names(0, false), false),
        (&cursors, Op::GetChildren2, ZkFault::Error(NO_NODE), true),
        (&cursor, Op::GetData, ZkFault::Error(NO_NODE), true),
        (&cursor, Op::GetData, ZkFault::Error(NO_AUTH), true),
        // A missing or unreadable parent.
        ("/admin/policies/faults/n0000", Op::GetData, ZkFault::Error(NO_NODE), true),
        ("/admin/policies/faults/n0000", Op::GetData, ZkFault::Error(NO_AUTH), false),
        (&cursors, Op::GetData, ZkFault::Error(NO_NODE), true),
    ];
    for (path, op, lie, complete) in cases {
        let wanted = fixture.rig.path(path);
        let decide = move |call: &Call| (call.op == op && call.path == wanted).then_some(lie);
        let liar = ZkFaultProxy::start(fixture.rig.server(), decide).unwrap();
        let (items, planned) = runtime
            .block_on(plan(&fixture.rig.url_through(liar.address())))
            .unwrap_or_else(|e| panic!("{path} {lie:?}: {e}"));
        let more: Vec<_> =
            actionable(&items).into_iter().filter(|(name, item)| baseline.get(name) != Some(item)).collect();
        assert!(more.is_empty(), "{path} {lie:?}: {more:?}");
        assert_eq!(planned.report.complete, complete, "{path} {lie:?}: {:?}", planned.problems);
        assert!(complete || !planned.problems.is_empty(), "{path} {lie:?}");
        assert!(!items.get(&held).is_some_and(|(verdict, _)| verdict.acts()), "{path} {lie:?}: {items:?}");
    }
}

#[test]
#[ignore = "needs ZooKeeper"]
fn denied_ledger_costs_only_its_topic() {
    let fixture = Fixture::shared("faults", 4);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (baseline, _) = runtime.block_on(plan(&fixture.metadata_url())).unwrap();
    let (ledgers, first) = (fixture.rig.path("/ledgers/0"), std::sync::OnceLock::new());
    let deny = move |call: &Call| {
        (call.path.starts_with(&ledgers) && *first.get_or_init(|| call.path.clone()) == call.path)
            .then_some(ZkFault::Error(NO_AUTH))
    };
    let liar = ZkFaultProxy::start(fixture.rig.server(), deny).unwrap();
    let (items, planned) = runtime.block_on(plan(&fixture.rig.url_through(liar.address()))).unwrap();
    assert_eq!((planned.report.unknown, actionable(&items).len()), (1, actionable(&baseline).len() - 1), "{planned:?}");
}

/// Runs the whole pipeline against a server that hides a cursor from listings. No broker is called.
#[test]
#[ignore = "needs ZooKeeper"]
fn hidden_cursor_prevents_action() {
    let fixture = Fixture::shared("faults", 16);
    let mocks = MockBrokers::new();
    let broker = mocks.broker(TrimResponder::new(&fixture));
    let hidden = fixture.rig.path(&fixture.node(5));
    let hide = move |call: &Call| {
        let lie = ZkFault::Names { first: 0, true_count: false };
        (call.op == Op::GetChildren2 && call.path == hidden).then_some(lie)
    };
    let liar = ZkFaultProxy::start(fixture.rig.server(), hide).unwrap();
    let (from, url, topic) = (fixture.rig.url_through(liar.address()), broker.url(), fixture.topic(5));
    let args = ["run", "--apply", "--from", &from, "--admin", &url, "--topic", &topic];
    let _ = run(&fixture.state("hidden"), &args).exits(4);
    assert!(broker.requests().is_empty(), "{:?}", broker.requests());
}

/// A scan that finds far fewer topics than the previous one stops, even if its listings look consistent. An operator
/// can override this.
#[test]
#[ignore = "needs ZooKeeper"]
fn apparent_cluster_shrink_stops_the_run() {
    let fixture = Fixture::shared_with(SyntheticTopics { tenant: "faults", count: 16, per_namespace: 10 });
    let mocks = MockBrokers::new();
    let broker = mocks.broker(TrimResponder::new(&fixture));
    let url = broker.url();
    let config = fixture.file("keep.toml", "protect = [\"**\"]\n");
    let topics = "/managed-ledgers/faults/n0000/persistent";
    let cases = [
        (topics, ZkFault::Names { first: 0, true_count: false }),
        (topics, ZkFault::Names { first: 3, true_count: false }),
        (topics, ZkFault::Error(NO_NODE)),
        ("/managed-ledgers/faults", ZkFault::Names { first: 1, true_count: false }),
        ("/managed-ledgers/faults", ZkFault::Names { first: 0, true_count: false }),
        ("/managed-ledgers", ZkFault::Names { first: 0, true_count: false }),
    ];
    for (number, (path, lie)) in cases.into_iter().enumerate() {
        let state = fixture.state(&format!("shrunk-{number}"));
        // Every topic is protected, because this test needs only complete scans.
        let common = ["--admin", &url, "--metadata-rate", "0", "--config", &config];
        let scan = |from: &str, more: &[&str]| {
            let from = fixture.rig.url_through(from);
            run(&state, &[&["run", "--apply", "--from", &from], &common[..], more].concat())
        };
        let _ = scan(fixture.rig.server(), &[]).exits(0);
        let path = fixture.rig.path(path);
        let decide = move |call: &Call| (call.op == Op::GetChildren2 && call.path == path).then_some(lie);
        let liar = ZkFaultProxy::start(fixture.rig.server(), decide).unwrap();
        let ended = scan(liar.address(), &[]).exits(3);
        assert!(ended.err.contains("max_shrink") && ended.err.contains("stopped before the first action"), "{ended:?}");
        // A correct listing is compared with the last accepted scan.
        let _ = scan(fixture.rig.server(), &[]).exits(0);
        let _ = scan(liar.address(), &["--max-shrink", "1"]).exits(0);
    }
    assert!(broker.requests().is_empty());
}

mod soak {
    use super::*;

    #[test]
    #[ignore = "needs ZooKeeper"]
    fn plan_handles_a_fault_in_any_request() {
        // Only the trials have short timeouts, because they may end with an error.
        let options = ZkOptions {
            request_timeout: Duration::from_secs(2),
            connect_timeout: Duration::from_secs(8),
            ..ZkOptions::default()
        };
        check_faults_in_requests(Coverage::Full, &options);
    }
}
