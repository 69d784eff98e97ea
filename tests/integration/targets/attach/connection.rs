//! Two brokers with tokens and TLS: redirects to a topic's owner, credentials and a broker crash. A subtest creates
//! its own namespace in the tenant `acme`.

mod credentials;

use std::sync::Arc;
use std::sync::mpsc::channel;

use rustix::process::{Pid, Signal, kill_process};
use trimtab_targets::Class;
use trimtab_targets::pulsar::subscriptions::{Consume, Outcome, Trim};
use trimtab_targets::pulsar::wire::{SubType, TlsOptions};
use trimtab_targets::pulsar::{Binary, BinaryOptions};
use trimtab_tests::ports::Port;
use trimtab_tests::pulsar::{Part, PulsarRig, SUPERUSER};
use trimtab_tests::subtests::{run_concurrently, run_in_order};
use trimtab_tests::{eventually, http, subtests};

use self::credentials::Certificates;
use super::fixture::{At, Fixture, Hook, cluster, connect_actions, expect_done, expect_online, permit};
use crate::pipeline::tokens::{self, BinaryTls};
use crate::rig_smoke;

fn lookups_follow_redirects_to_known_brokers(fixture: &Fixture) {
    let topics: Vec<String> = (0..12).map(|i| format!("acme/n/t{i}")).collect();
    give_each_broker_a_bundle(fixture, &topics);
    let entries: Vec<_> = topics.iter().map(|topic| fixture.create_topic(topic, "s", 15)).collect();
    let mut owners = [0, 0];
    for (topic, entries) in topics.iter().zip(&entries) {
        let result = expect_done(fixture.consume(topic, "s", entries[9]));
        assert_eq!((result.now, result.unloaded), (Some(entries[9]), true), "{topic}: {result:?}");
        owners[usize::from(fixture.rest.owner(topic) == fixture.rig.service2())] += 1;
        assert_eq!(fixture.rest.backlog(topic, "s"), &entries[10..]);
    }
    assert!(owners.iter().all(|n| *n > 0), "one broker owns everything, nothing was redirected: {owners:?}");

    // Credentials are not sent to an unknown broker.
    let remote_topic = topics.iter().find(|topic| fixture.rest.owner(topic) == fixture.rig.service2()).unwrap();
    let options = |token: Option<String>, hosts: Vec<String>| BinaryOptions {
        urls: vec![fixture.rig.service()],
        allowed_hosts: hosts,
        token,
        ..BinaryOptions::default()
    };
    let owner = |options| {
        let binary = Binary::new(options).unwrap();
        fixture.runtime.block_on(binary.owner(&format!("persistent://{remote_topic}"))).map(drop)
    };
    let token = Some(fixture.rig.token(SUPERUSER).unwrap());
    let unknown = owner(options(token.clone(), Vec::new())).unwrap_err();
    assert!(unknown.class() == Class::Refused && unknown.why.contains("allowed_hosts"), "{unknown}");
    let host = fixture.rig.service2().strip_prefix("pulsar://").unwrap().to_owned();
    owner(options(token, vec![host])).unwrap();

    // No token, an invalid token, and a role without permissions.
    for token in [None, Some("false".to_owned())] {
        let refused = owner(options(token, Vec::new())).unwrap_err();
        assert!(refused.class() == Class::Refused && refused.why.contains("token"), "{refused}");
    }
    let unprivileged = fixture.rig.token("nobody").unwrap();
    let (_, theirs) = connect_actions(
        &fixture.runtime,
        &fixture.rig,
        Some(unprivileged.clone()),
        options(Some(unprivileged), Vec::new()),
    );
    let subscriber = fixture.subscriber(&topics[0], "s");
    let job = Consume { subscriber, up_to: entries[0][14], trim: Trim::Nothing };
    let refused = fixture.runtime.block_on(theirs.consume(&job, &Hook::none(), &permit())).unwrap_err();
    assert_eq!(refused.class(), Class::Refused, "{refused}");
    assert_eq!(fixture.rest.backlog(&topics[0], "s"), &entries[0][10..]);
}

/// Without this, the load manager can assign all 4 bundles to one broker.
fn give_each_broker_a_bundle(fixture: &Fixture, topics: &[String]) {
    let rig = &fixture.rig;
    let call = |method, path: String| {
        http::request(method, &format!("{}{path}", rig.web()), fixture.rest.token.as_deref(), None)?.ok()
    };
    let bundle = |topic: &str| call("GET", format!("/lookup/v2/topic/persistent/{topic}/bundle")).unwrap().body;
    let other = topics.iter().find(|topic| bundle(topic) != bundle(&topics[0])).unwrap();
    for (topic, web, service) in [(&topics[0], rig.web(), rig.service()), (other, rig.web2(), rig.service2())] {
        let (bundle, broker) = (bundle(topic), web.trim_start_matches("http://"));
        let unload =
            format!("/admin/v2/namespaces/acme/n/{}/unload?destinationBroker={broker}", bundle.trim_matches('"'));
        let moved = || call("PUT", unload.clone()).map(|_| fixture.rest.owner(topic));
        let _ = eventually!(format!("{broker} owns {topic}"), moved(), |owner| owner
            .as_ref()
            .is_ok_and(|owner| *owner == service));
    }
}

/// Kills the broker while two actions are attached: one before its acknowledgement, one after the response to it.
fn broker_crash_loses_nothing(fixture: &Fixture, second: Pid) {
    let theirs = |topic: &str| fixture.rest.owner(topic) == fixture.rig.service2();
    let mut topics = (0..40).map(|i| format!("acme/n/dies-{i}"));
    let mut next = || {
        let topic = topics.find(|topic| theirs(topic));
        let topic = topic.expect("the second broker owns none of the topics");
        let entries = fixture.create_topic(&topic, "s", 15);
        assert!(theirs(&topic));
        (topic, entries)
    };
    let ((before, unread), (after, read)) = (next(), next());
    let (ready, is_ready) = channel();
    let (killed, is_killed) = channel();
    let (lost, answered) = std::thread::scope(|scope| {
        let (topic, entries) = (&after, &read);
        let answered = scope.spawn(move || {
            let hook = Hook::before(At::Detach, move || {
                ready.send(()).unwrap();
                is_killed.recv().unwrap();
            });
            fixture.consume_with_hook(topic, "s", entries[9], &hook)
        });
        let hook = Hook::before(At::Act, move || {
            is_ready.recv().unwrap();
            kill_process(second, Signal::KILL).unwrap();
            killed.send(()).unwrap();
        });
        (fixture.consume_with_hook(&before, "s", unread[9], &hook), answered.join().unwrap())
    });
    // Neither action may report a confirmed result.
    for outcome in [&lost, &answered] {
        match outcome {
            Ok(Outcome::Done(result)) => assert!(result.pending && !result.notes.is_empty(), "{result:?}"),
            Err(e) => assert_eq!(e.class(), Class::Transient, "{e}"),
            other => panic!("{other:?}"),
        }
    }
    // The first broker takes over the topics when the second one's session expires.
    for topic in [&before, &after] {
        let url = format!("{}/lookup/v2/topic/persistent/{topic}", fixture.rig.web());
        let lookup = || http::request("GET", &url, fixture.rest.token.as_deref(), None)?.ok()?.json();
        let _ = eventually!(format!("the first broker owns {topic}"), lookup(), |found| {
            found.as_ref().is_ok_and(|found| found["brokerUrl"] == fixture.rig.service())
        });
    }
    let backlog = |topic: &str| fixture.rest.backlog(topic, "s");
    // Nothing beyond the decision was acknowledged, and the next attempt succeeds.
    assert_eq!(backlog(&before), unread);
    assert_eq!(expect_done(fixture.consume(&before, "s", unread[9])).now, Some(unread[9]));
    assert_eq!(backlog(&before), &unread[10..]);
    let backlog = backlog(&after);
    assert!(backlog == read[10..] || backlog == read, "{backlog:?} after {answered:?}");
}

fn actions_work_over_tls(rig: &Arc<PulsarRig>, port: &Port, files: &Certificates) {
    let url = format!("pulsar+ssl://{}", port.address());
    let binary = BinaryOptions {
        urls: vec![url.clone()],
        certificates: TlsOptions { ca_pem: Some(std::fs::read(rig.ca()).unwrap()), identity_pem: None },
        ..BinaryOptions::default()
    };
    let fixture = Fixture::with_options(rig, "tls", Some(SUPERUSER), binary);
    let topic = "acme/tls/t";
    let entries = fixture.create_topic(topic, "s", 15);
    assert_eq!(expect_done(fixture.consume(topic, "s", entries[4])).now, Some(entries[4]));
    let consumer = fixture.rest.consumer(topic, "s", SubType::Exclusive).unwrap();
    expect_online(fixture.consume(topic, "s", entries[9]));
    consumer.close();

    // Without configured addresses, the client picks the TLS addresses of the registered brokers.
    let token = Some(fixture.rig.token(SUPERUSER).unwrap());
    let certificates = TlsOptions { ca_pem: Some(std::fs::read(fixture.rig.ca()).unwrap()), identity_pem: None };
    let registered = BinaryOptions { tls: true, token: token.clone(), certificates, ..BinaryOptions::default() };
    let consume = |options: BinaryOptions, up_to| {
        let (_, subscriptions) = connect_actions(&fixture.runtime, &fixture.rig, token.clone(), options);
        fixture.rest.unload(topic);
        let job = Consume { subscriber: fixture.subscriber(topic, "s"), up_to, trim: Trim::Nothing };
        fixture.runtime.block_on(subscriptions.consume(&job, &Hook::none(), &permit()))
    };
    assert!(matches!(consume(registered, entries[5]), Ok(Outcome::Done(_))));

    // The token is not sent to a broker with an untrusted certificate.
    let untrusted = BinaryOptions { urls: vec![url.clone()], token: token.clone(), ..BinaryOptions::default() };
    let refused = consume(untrusted, entries[6]).unwrap_err();
    assert!(refused.why.contains("TLS"), "{refused}");
    // A plaintext connection to the TLS port.
    let plain = url.replace("pulsar+ssl", "pulsar");
    let plaintext = BinaryOptions { urls: vec![plain], token: token.clone(), ..BinaryOptions::default() };
    assert_eq!(consume(plaintext, entries[6]).unwrap_err().class(), Class::Transient);
    assert_eq!(fixture.rest.backlog(topic, "s"), &entries[6..]);

    credentials::client_certificate_moves_a_subscription(&fixture, files);
    credentials::oauth2_tokens_are_renewed(&fixture, files, &url);
}

mod soak {
    use super::*;

    #[test]
    #[ignore = "needs Pulsar, BookKeeper, ZooKeeper and openssl"]
    fn actions_reach_the_owner_with_tokens_and_tls() {
        let tls_ports = [Port::take().unwrap(), Port::take().unwrap()];
        let files = Certificates::create();
        let builder = files.configure(PulsarRig::builder().tokens().tls());
        let mut rig = cluster(builder.setting("brokerServicePortTls", &tls_ports[0].number().to_string()));
        run_in_order(subtests![actions_work_over_tls(&rig, &tls_ports[0], &files)]);

        let servers = Arc::get_mut(&mut rig).unwrap();
        servers.set("brokerServicePortTls", &tls_ports[1].number().to_string());
        // The test kills this broker and waits for its session to expire.
        servers.set("metadataStoreSessionTimeoutMillis", "15000");
        servers.start(Part::Broker2).unwrap();
        let second = servers.process(Part::Broker2).unwrap().pid();
        let second = Pid::from_raw(i32::try_from(second).unwrap()).unwrap();
        let mut client = servers.client().unwrap();
        run_in_order(subtests![rig_smoke::two_brokers_require_tokens_and_serve_tls(servers, &mut client)]);

        // Lookups start at the first broker, whichever broker owns the topic.
        let first = BinaryOptions { urls: vec![rig.service()], ..BinaryOptions::default() };
        let fixture = Fixture::with_options(&rig, "n", Some(SUPERUSER), first);
        run_concurrently(subtests![
            lookups_follow_redirects_to_known_brokers(&fixture),
            tokens::redirects_to_the_owner_work_with_tokens_and_tls(&rig, &mut client, BinaryTls::Enabled),
        ]);
        drop(client);
        run_in_order(subtests![broker_crash_loses_nothing(&fixture, second)]);
    }
}
