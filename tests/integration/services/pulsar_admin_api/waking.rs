//! Which namespaces a command wakes, and that it releases them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use serde_json::json;
use trimtab_tests::interruptions::{finish, interrupt};
use trimtab_tests::mock_broker::{MockBroker, ok, url_ends_with};
use trimtab_tests::proxy::Proxy;
use trimtab_tests::trimtab;
use wiremock::{Request, ResponseTemplate};

use super::fixture::{edit_topic, start, subject, topic};
use crate::protections::cli::{ANY_SHARE, Cli, actions, verdict};

const NO_SHADOWS: &str = "assume_no_shadow_topics = true";

#[test]
fn commands_release_only_what_they_woke_and_no_client_uses() {
    let (broker, cli) = start(2);
    for command in [&["plan"][..], &["run"], &["run", "--apply"]] {
        let before = broker.paths("/namespaces/shop/orders/0x").len();
        cli.succeed(command);
        assert!(
            broker.state().awake.is_empty() && broker.paths("/namespaces/shop/orders/0x").len() > before,
            "{command:?}"
        );
        assert_eq!((broker.paths("/split").len(), broker.count_requests("0x00000000_0xffffffff/unload")), (1, 0));
    }
    for has_client in [false, true] {
        let (broker, cli) = start(2);
        match has_client {
            true => edit_topic(&broker, 1, |topic| topic.is_loaded = true),
            false => drop(broker.state().awake.insert("shop/orders".into())),
        }
        cli.plan(&[]);
        let used = format!("{:#010x}", crc32fast::hash(subject(1).as_bytes()));
        for path in broker.paths("/unload") {
            let (start, end) = path.rsplit('/').nth(1).and_then(|bundle| bundle.split_once('_')).unwrap();
            assert!(has_client && !(start..end).contains(&&*used), "{path}");
        }
        assert!(has_client || (!broker.state().awake.is_empty() && broker.paths("/split").is_empty()));
    }
}

#[test]
fn namespace_is_released_again_if_a_reader_reconnects_late_after_a_slow_unload() {
    for command in [&["plan"][..], &["run"]] {
        let (broker, cli) = start(1);
        // The bundle keeps its owner, which the broker shows only after a second.
        let unloaded = Arc::new(OnceLock::new());
        let at = Arc::clone(&unloaded);
        broker.intercept(url_ends_with("/unload"), 1, move |_: &Request| {
            at.get_or_init(Instant::now);
            ResponseTemplate::new(204).set_delay(Duration::from_millis(100))
        });
        let is_reconnecting = move |request: &Request| {
            request.url.path().contains("/non-persistent/")
                && unloaded.get().is_some_and(|at| at.elapsed().as_secs() < 1)
        };
        broker.intercept(is_reconnecting, u64::MAX, ResponseTemplate::new(204));
        cli.succeed(command);
        assert!(broker.state().awake.is_empty(), "{command:?}");
    }
}

#[test]
fn interrupted_plan_releases_and_the_next_scan_does_so_for_a_killed_one() {
    for is_killed in [false, true] {
        let (broker, cli) = start(1);
        broker.seed_topic("zoo/other/topic", 1);
        let proxy = Proxy::plain(&broker.address()).unwrap();
        cli.configure(&format!("[pulsar]\nmetadata = \"http://{}\"", proxy.address()));
        let held = proxy.hold_request(&["t0/internal-info"]);
        let mut plan = trimtab::start("plan", &cli.state(), &["plan", "--config", &cli.config_file()], &[]).unwrap();
        let _held = held.wait();
        assert!(!broker.state().awake.is_empty());
        assert_eq!(broker.paths("/split").len(), 1, "a failover would preload the topic");
        if is_killed {
            drop(plan);
            cli.plan(&["--namespace", "zoo/other"]);
        } else {
            interrupt(&mut plan).unwrap();
            assert_eq!(finish(plan).unwrap().0, Some(4));
        }
        assert!(broker.state().awake.is_empty(), "killed: {is_killed}");
    }
}

#[test]
fn bundle_with_user_topics_stays_owned_if_it_cannot_be_split() {
    let (broker, cli) = start(1);
    broker.fail("/split", 412, u64::MAX);
    let args = ["plan", "--config", &cli.config_file()];
    let (_, planned) = finish(trimtab::start("plan", &cli.state(), &args, &[]).unwrap()).unwrap();
    assert!(broker.count_requests("/unload") == 0 && planned.contains("cannot release"), "{planned:?}");
}

#[test]
fn bundle_is_not_unloaded_under_another_brokers_reader() {
    let (broker, cli) = start(1);
    broker.answer("/__change_events/stats", 200, json!({ "subscriptions": { "readers": { "consumers": [{}, {}] } } }));
    let args = ["plan", "--config", &cli.config_file()];
    let (_, planned) = finish(trimtab::start("plan", &cli.state(), &args, trimtab::REAL_TIMEOUTS).unwrap()).unwrap();
    assert!(!broker.state().awake.is_empty() && planned.contains("has __change_events open"), "{planned:?}");
}

#[test]
fn namespace_stays_asleep_if_it_is_replicated_held_or_cannot_be_released() {
    for case in ["replicated", "held", "tenant admin"] {
        let (broker, cli) = start(2);
        let mut expected = ("report", "not-woken");
        match case {
            "replicated" => {
                broker.answer("/namespaces/shop/orders", 200, json!({ "replication_clusters": ["mock", "west"] }))
            }
            "held" => {
                cli.protect("shop");
                expected = ("keep", "protected");
            }
            _ => {
                broker.answer("/runtime", 403, json!({}));
                cli.protect(&topic(1));
            }
        }
        let plan = cli.plan(&[]);
        assert_eq!((verdict(&plan, &subject(0)), actions(&plan).len()), (expected, 0), "{case}");
        cli.succeed(&["run", "--apply"]);
        assert_eq!(broker.paths("/persistent/shop/orders/"), [""; 0], "{case}");
    }
}

#[test]
fn action_in_an_awake_namespace_needs_the_snapshot_topic_isolated_or_in_use() {
    for (case, splits, is_trimmed) in [("superuser", 1, true), ("forbidden", 1, false), ("in use", 0, true)] {
        let (broker, cli) = start(2);
        broker.answer("/runtime", 200, json!({ "clusterName": "mock", "transactionCoordinatorEnabled": "true" }));
        broker.state().awake.insert("shop/orders".into());
        match case {
            "forbidden" => broker.fail("/split", 403, u64::MAX),
            "in use" => {
                let stats = ok(json!({ "publishers": [{}], "subscriptions": {} }));
                broker.intercept(|request: &Request| request.url.path().ends_with("_snapshot/stats"), u64::MAX, stats);
            }
            _ => {}
        }
        cli.protect(&topic(1));
        cli.plan(&[]);
        assert!(broker.paths("/split").is_empty());
        let applied = cli.apply(&[]);
        assert_eq!((broker.paths("/split").len(), !broker.paths("/trim").is_empty()), (splits, is_trimmed), "{case}");
        assert!(
            is_trimmed || (applied.out.contains("superuser") && broker.paths("t0/stats").is_empty()),
            "{applied:?}"
        );
    }
}

#[test]
fn awake_namespace_is_split_only_if_a_proxy_could_give_it_a_second_reader() {
    for (is_direct, readers, splits) in [(false, 1, 1), (false, 2, 0), (true, 1, 0)] {
        let (broker, cli) = start(2);
        serve_from_two_brokers(&broker, is_direct, readers);
        assert_eq!(actions(&cli.plan(&[])).len(), 2);
        assert_eq!((broker.paths("/split").len(), broker.paths("/unload").len()), (splits, 0), "{is_direct} {readers}");
    }
}

#[test]
fn failed_split_is_repeated_and_then_stops_requests_through_a_proxy() {
    for (failures, is_asked) in [(1, true), (u64::MAX, false)] {
        let (broker, cli) = start(2);
        serve_from_two_brokers(&broker, false, 1);
        broker.fail("/split", 412, failures);
        let planned = trimtab::run(&cli.state(), &["plan", "--config", &cli.config_file()]);
        assert_eq!((broker.paths("/split").len() > 1, !broker.paths("orders/t0/").is_empty()), (true, is_asked));
        assert_eq!(planned.code == 0, is_asked, "{planned:?}");
    }
}

#[test]
fn tenant_admin_adds_no_second_reader_beside_kept_data() {
    for case @ (is_direct, readers, is_held, is_asked) in
        [(false, 1, true, false), (false, 1, false, true), (false, 2, true, true), (true, 1, true, true)]
    {
        let (broker, cli) = start(2);
        serve_a_tenant_admin(&broker);
        serve_from_two_brokers(&broker, is_direct, readers);
        if is_held {
            cli.protect(&topic(1));
        }
        let plan = cli.plan(&[]);
        assert_eq!(broker.paths("orders/t0").len() + broker.paths("orders/t1").len() > 0, is_asked, "{case:?}");
        assert_eq!(plan.to_string().contains("advertised URL"), !is_asked, "{case:?}: {plan}");
        assert_eq!(verdict(&plan, &subject(0)).0, if is_asked { "trim" } else { "report" }, "{case:?}");
    }
}

#[test]
fn refusal_names_the_failed_request_for_the_owner() {
    let (broker, cli) = start(2);
    serve_a_tenant_admin(&broker);
    broker.state().awake.insert("shop/orders".into());
    broker.fail("/__change_events/stats", 403, u64::MAX);
    cli.protect(&topic(1));
    let plan = cli.plan(&[]).to_string();
    assert!(plan.contains("__change_events") && !plan.contains("proxy"), "{plan}");
    assert_eq!(broker.paths("orders/t0"), [""; 0]);
}

/// Kills a tenant admin's action behind a proxy, after it has loaded topic 0.
fn interrupt_a_tenant_admin(broker: &MockBroker, cli: &Cli, readers: usize) -> impl Sized {
    serve_a_tenant_admin(broker);
    serve_from_two_brokers(broker, false, readers);
    let proxy = Proxy::plain(&broker.address()).unwrap();
    cli.configure(&format!("[pulsar]\nmetadata = 'http://{}'\n{ANY_SHARE}", proxy.address()));
    let held = proxy.hold_request(&["t0/trim"]);
    let run = trimtab::start("run", &cli.state(), &["run", "--apply", "--config", &cli.config_file()], &[]).unwrap();
    let held = held.wait();
    drop(run);
    edit_topic(broker, 0, |topic| topic.is_loaded = true);
    (proxy, held)
}

#[test]
fn interrupted_action_unloads_its_topic_under_a_newer_hold_or_rule() {
    for is_rule in [false, true] {
        let (broker, cli) = start(1);
        let _proxy = interrupt_a_tenant_admin(&broker, &cli, 1);
        if is_rule {
            let rule = "\n[[rules]]\nmatch = ['shop/orders/t0']\naction = 'keep'";
            std::fs::write(cli.config_file(), std::fs::read_to_string(cli.config_file()).unwrap() + rule).unwrap();
        } else {
            cli.protect(&topic(0));
        }
        let resumed = cli.run(&["run", "--apply"]);
        edit_topic(&broker, 0, |topic| assert!(!topic.is_loaded, "rule: {is_rule}, {resumed:?}"));
        assert_eq!(broker.paths("/trim"), [""; 0]);
    }
}

#[test]
fn interrupted_action_stays_open_while_the_owner_does_not_answer() {
    let (broker, cli) = start(1);
    let is_down = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_down);
    let fails = move |request: &Request| request.url.path().ends_with("_events/stats") && flag.load(Ordering::SeqCst);
    broker.intercept(fails, u64::MAX, ResponseTemplate::new(503));
    let _proxy = interrupt_a_tenant_admin(&broker, &cli, 2);
    broker.seed_topic(&topic(1), 4);
    cli.protect(&topic(1));
    is_down.store(true, Ordering::SeqCst);
    assert_ne!(cli.run(&["run", "--apply"]).code, 0);
    is_down.store(false, Ordering::SeqCst);
    cli.protect(&topic(0));
    cli.run(&["run", "--apply"]);
    edit_topic(&broker, 0, |topic| assert!(!topic.is_loaded));
}

#[test]
fn interrupted_action_of_a_tenant_admin_adds_no_second_reader() {
    let (broker, cli) = start(1);
    let _proxy = interrupt_a_tenant_admin(&broker, &cli, 1);
    broker.seed_topic(&topic(1), 4);
    cli.protect(&topic(1));
    let before = broker.paths("orders/t0");
    cli.run(&["run", "--apply"]);
    assert_eq!(broker.paths("orders/t0"), before);
    let log = cli.succeed(&["audit", "show", &subject(0)]).out;
    assert!(log.contains("may still be loaded"), "{log}");
}

#[test]
fn unknown_bundles_stop_requests_through_a_proxy() {
    let (broker, cli) = start(1);
    broker.answer("/namespaces/shop/orders", 200, json!({ "bundles": { "boundaries": [] } }));
    serve_from_two_brokers(&broker, false, 1);
    let planned = trimtab::run(&cli.state(), &["plan", "--config", &cli.config_file()]);
    assert!(planned.code != 0 && broker.paths("orders/t0/").is_empty(), "{planned:?}");
}

fn serve_a_tenant_admin(broker: &MockBroker) {
    broker.answer("/runtime", 403, json!({}));
    broker.answer("/brokers", 403, json!({}));
    let bundles = json!({ "boundaries": ["0x00000000", "0xffffffff"] });
    let retention = json!({ "retentionTimeInMinutes": 0, "retentionSizeInMB": 0 });
    let policies = json!({ "bundles": bundles, "retention_policies": retention, "message_ttl_in_seconds": 0 });
    broker.answer("/namespaces/shop/orders", 200, policies);
}

/// Makes the namespace awake, with `readers` of `__change_events`. Unless `is_direct`, the mock is a proxy.
fn serve_from_two_brokers(broker: &MockBroker, is_direct: bool, readers: usize) {
    broker.state().awake.insert("shop/orders".into());
    broker.answer("/brokers", 200, json!(["one.invalid:8080", "two.invalid:8080"]));
    let stats = json!({
        "ownerBroker": if is_direct { broker.address() } else { "one.invalid:8080".into() },
        "publishers": [],
        "subscriptions": { "reader": { "consumers": vec![json!({}); readers] } },
    });
    broker.intercept(|request: &Request| request.url.path().ends_with("_events/stats"), u64::MAX, ok(stats));
}

/// The configuration for a broker at `address` whose namespace is replicated with consent.
fn consent(broker: &MockBroker, address: &str, settings: &str) -> String {
    broker.seed_topic("shop/orders/__change_events", 1);
    broker.answer("/namespaces/shop/orders", 200, json!({ "replication_clusters": ["mock", "west"] }));
    let rule = "[[rules]]\nmatch = ['shop/orders/*']\nallow_namespace_load = true";
    format!("[pulsar]\nmetadata = 'http://{address}'\n{settings}\n{ANY_SHARE}\n{rule}")
}

#[test]
fn consent_needs_shadow_topics_ruled_out() {
    let (broker, cli) = start(1);
    cli.configure(&consent(&broker, &broker.address(), ""));
    let plan = cli.plan(&[]);
    assert_eq!(broker.paths("/persistent/shop/orders/"), [""; 0]);
    assert!(plan.to_string().contains(NO_SHADOWS), "{plan}");

    cli.configure(&consent(&broker, &broker.address(), NO_SHADOWS));
    assert_eq!(verdict(&cli.plan(&[]), &subject(0)).0, "trim");
    let text = trimtab::run(&cli.state(), &["plan", "--config", &cli.config_file()]).out;
    assert!(text.contains("brokers may have applied their policies"), "{text}");
}

#[test]
fn hold_that_is_stored_during_a_scan_overrides_consent() {
    let (broker, cli) = start(2);
    let proxy = Proxy::plain(&broker.address()).unwrap();
    cli.configure(&consent(&broker, proxy.address(), NO_SHADOWS));
    let held = proxy.hold_request(&["/namespaces/shop/orders "]);
    let plan = trimtab::start("plan", &cli.state(), &["plan", "--config", &cli.config_file()], trimtab::REAL_TIMEOUTS);
    let held = held.wait();
    cli.protect(&topic(1));
    held.release();
    assert_eq!(finish(plan.unwrap()).unwrap().0, Some(0));
    assert_eq!(broker.paths("/persistent/shop/orders/"), [""; 0]);
}

mod soak {
    use super::*;

    #[test]
    fn protect_stores_the_hold_and_releases_if_its_check_gets_no_answer() {
        let (broker, cli) = start(1);
        let proxy = Proxy::plain(&broker.address()).unwrap();
        cli.configure(&format!("[pulsar]\nmetadata = 'http://{}'", proxy.address()));
        let _held = proxy.hold_request(&["t0/internal-info"]);
        let args = ["protect", &topic(0), "--by", "anna", "--config", &cli.config_file()];
        let text = trimtab::spawn(&cli.state(), &args, trimtab::REAL_TIMEOUTS).wait().exits(0).out;
        assert!(text.contains("takes more than 15 s") && broker.state().awake.is_empty(), "{text}");
        assert_eq!(verdict(&cli.plan(&[]), &subject(0)), ("keep", "protected"));
    }
}
