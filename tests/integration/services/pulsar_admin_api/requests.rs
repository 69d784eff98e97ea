//! Retries, the rate limit, redirects, failures and the number of requests.

use std::time::Instant;

use super::fixture::{start, start_broker, stored_topics, subject, topic};
use crate::protections::cli::{ANY_SHARE, Cli, Store, actions, outcome, verdict};

use trimtab_tests::mock_broker::MockBroker;
use trimtab_tests::otlp::Receiver;
use wiremock::{Request, ResponseTemplate};

#[test]
fn request_that_a_busy_broker_rejects_is_repeated() {
    let requests = [
        "/brokers/version",
        "/runtime",
        "/tenants",
        "/persistent/shop/orders",
        "/__change_events/stats",
        "/t0/internal-info",
        "/t0/retention",
        "/admin/v3/",
        "/t0/backlog",
    ];
    for (request, status) in requests.into_iter().zip([429, 503].into_iter().cycle()) {
        let (broker, cli) = start(2);
        // Without these statistics, the policies of each topic are requested.
        broker.fail("/__change_events/internalStats", 403, u64::MAX);
        broker.fail(request, status, 2);
        let planned = cli.run(&["plan", "--detailed-exitcode"]);
        assert_eq!(planned.code, 5, "{status} for {request}: {planned:?}");
        assert_eq!(actions(&planned.json()).len(), 2, "{status} for {request}: {planned:?}");
        assert!(broker.count_requests(request) > 2, "{request}");
    }
}

#[test]
fn broker_rate_limits_the_requests_of_a_plan() {
    const RATE: f64 = 10.0;
    let (broker, cli) = start(10);
    let started = Instant::now();
    assert_eq!(actions(&cli.plan(&["--broker-rate", &RATE.to_string()])).len(), 10);
    let (seconds, requests) = (started.elapsed().as_secs_f64(), broker.count_requests("/") as f64);
    // Allows for a burst of one second. A stall only lowers the rate.
    assert!(requests >= 30.0 && requests <= RATE * (seconds + 1.0), "{requests} requests in {seconds} s");
}

#[test]
fn redirect_is_followed_only_to_a_listed_broker() {
    let ((first, cli), owner) = (start(2), start_broker(2));
    first.state().owner = Some(owner.address());
    let before = stored_topics(&first);

    let refused = cli.expect_exit(4, &["plan"]);
    assert!(refused.out.contains("not a known broker") && refused.out.contains(&owner.url()), "{refused:?}");
    assert!(actions(&refused.json()).is_empty(), "{refused:?}");
    assert_eq!(owner.count_requests("/"), 0);

    first.state().brokers.push(owner.address());
    cli.plan(&[]);
    let applied = cli.apply(&[]).exits(0);
    assert_eq!([0, 1].map(|number| outcome(&applied, &subject(number))), ["done"; 2]);
    assert_eq!(owner.count_requests("/trim"), 2);
    assert_eq!(stored_topics(&first), before);
}

#[test]
fn tenant_admin_follows_a_redirect_only_to_the_owner_that_a_lookup_names() {
    let ((first, cli), owner) = (start(1), start_broker(1));
    first.state().owner = Some(owner.address());
    first.answer("/brokers", 403, serde_json::json!({}));
    cli.expect_exit(4, &["plan"]);
    assert_eq!(owner.count_requests("/"), 0);
    first.answer("/__change_events", 200, serde_json::json!({ "httpUrl": owner.url() }));
    assert_eq!(actions(&cli.plan(&[])).len(), 1);
    // Another broker would open a reader of its own.
    assert_eq!(first.count_requests("/t0"), 0);
}

/// A port that refuses connections, also while other tests open theirs.
fn stopped_broker() -> (tokio::net::TcpSocket, String) {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap().to_string();
    (socket, address)
}

#[test]
fn stopped_address_is_skipped() {
    let ((broker, cli), (_port, down)) = (start(10), stopped_broker());
    cli.succeed(&["run", "--apply", "--from", &format!("http://{down},{}", broker.address())]);
    assert_eq!(broker.count_requests("/trim"), 10);
    assert!(broker.requests().iter().all(|request| request.headers["user-agent"].as_bytes().starts_with(b"trimtab/")));
}

#[test]
fn error_about_a_topic_costs_only_that_topic() {
    let ((broker, cli), (_port, down)) = (start(24), stopped_broker());
    broker.state().awake.insert("shop/orders".into());
    broker.state().brokers.push(down.clone());
    let redirect = ResponseTemplate::new(307).insert_header("location", format!("http://{down}/"));
    broker.intercept(|request: &Request| request.url.path().ends_with("/t0"), u64::MAX, redirect);
    broker.fail("/t1/internal-info", 503, u64::MAX);
    (2..14).for_each(|number| broker.fail(&format!("/t{number}/internal-info"), 500, u64::MAX));

    let plan = cli.expect_exit(4, &["plan"]).json();
    assert_eq!(actions(&plan).len(), 10, "{plan}");
    assert!((0..14).all(|number| verdict(&plan, &subject(number)) == ("skip", "unknown")), "{plan}");
    assert_eq!(plan["accounting"]["not_evaluated"]["unknown"]["bytes"], 3000, "the ledgers of t0 are known");
    assert_eq!(broker.count_requests("/t23/internal-info"), 1);
}

#[test]
fn trim_reads_its_topic_once_before_the_call() {
    for (has_topic_policies, most) in [(false, 8), (true, 23)] {
        let (broker, cli) = start(12);
        broker.state().awake.insert("shop/orders".into());
        if has_topic_policies {
            broker.fail("/__change_events/internalStats", 403, u64::MAX);
        }
        cli.plan(&[]);
        let limits = "[limits]\nbroker_rate = 0\nacts_at_once = 1";
        std::fs::write(cli.config_file(), format!("[pulsar]\nmetadata = {:?}\n{ANY_SHARE}\n{limits}", broker.url()))
            .unwrap();
        let (planned, started) = (broker.count_requests("/"), Instant::now());
        cli.succeed(&["apply", &cli.path("plan.json")]);
        let paths = &broker.paths("/")[planned..];
        // The last action starts after the first one has tried the ledger id counter.
        let own = Vec::from_iter(paths.iter().filter(|path| path.contains("/t9")));
        assert!(own.len() <= most, "{own:#?}");
        // Each action confirms the policies with up to 2 requests. The others are repeated every 5 s.
        let shared = Vec::from_iter(paths.iter().filter(|path| !path.contains("/orders/t")));
        assert!(shared.len() as u64 <= 2 * 12 + 20 * (1 + started.elapsed().as_secs() / 5), "{shared:#?}");
    }
}

#[test]
fn requests_go_to_the_owner_and_never_to_a_broker_without_bundles() {
    let brokers = MockBroker::start_cluster(4).unwrap();
    brokers[0].state().bundle_owners = brokers[1..].iter().map(MockBroker::address).collect();
    (0..30).for_each(|number| brokers[0].seed_topic(&topic(number), 4));
    let cli = Cli::new(Store::Sqlite, &format!("[pulsar]\nmetadata = {:?}\n{ANY_SHARE}", brokers[0].url()));
    let spans = Receiver::start().unwrap();
    let _ = spans.run(&cli.state(), &["run", "--apply", "--config", &cli.config_file()]).exits(0);
    spans.assert_calls(&["GET", "POST", "PUT"]);
    assert_eq!(brokers[0].count_requests("/orders/t"), 0);
    // A redirected request would count twice.
    let unloads = Vec::from_iter(brokers[1..].iter().map(|broker| broker.count_requests("/unload")));
    assert!(unloads.iter().sum::<usize>() == 30 && !unloads.contains(&0), "{unloads:?}");
}
