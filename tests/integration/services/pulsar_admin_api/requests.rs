//! Retries, the rate limit and redirects.

use std::time::Instant;

use super::fixture::{start, start_broker, stored_topics, subject};
use crate::protections::cli::{actions, outcome};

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
