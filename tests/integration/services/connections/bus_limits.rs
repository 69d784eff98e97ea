//! The bus in accounts and on servers with little capacity.

use async_nats::ConnectOptions;
use serde_json::json;
use trimtab_tests::eventually;

use super::{Home, STALE, assert_contains, request, seed, server, with_userinfo};

fn login(user: &str) -> ConnectOptions {
    ConnectOptions::with_user_and_password(user.into(), "pw".into())
}

/// Accounts with these JetStream limits, each with a user of its own name.
fn accounts(limits: &[(&str, &str)]) -> String {
    let account = |(name, limits): &(&str, &str)| {
        format!("{name} {{ jetstream {{ {limits} }}, users: [{{ user: {name}, password: pw }}] }}\n")
    };
    format!("accounts {{\n{}}}", limits.iter().map(account).collect::<String>())
}

fn streams(url: &str, login: ConnectOptions) -> u64 {
    request(url, login, &[("$JS.API.INFO", json!({}))]).unwrap()["streams"].as_u64().unwrap()
}

#[test]
#[ignore = "needs nats-server"]
fn setup_names_the_exceeded_limit_and_creates_nothing() {
    let cases = [
        ("storage", "max_file: 1GB", "max_storage is 1024 MiB with 0 MiB reserved, and 7120 MiB more"),
        ("streams", "max_streams: 10", "max_streams is 10 with 0 in use, and 18 more"),
        ("stream", "disk_max_stream_bytes: 100MB", "storage_max_stream_bytes is 100 MiB, and 1024 MiB"),
        ("pending", "max_ack_pending: 1000", "max_ack_pending is 1000, and 11000"),
    ];
    let (home, nats) = (Home::new(), server(&accounts(&cases.map(|(name, limits, _)| (name, limits)))));
    for (name, _, expected) in cases {
        let url = with_userinfo(&nats.url(), &format!("{name}:pw"));
        assert_contains(&home.run(1, &format!("nats setup --nats {url}"), &[]), &[expected, "nats.profile"]);
        assert_eq!(streams(&nats.url(), login(name)), 0, "{name}");
    }
}

#[test]
#[ignore = "needs nats-server"]
fn setup_deletes_its_own_streams_when_the_server_is_full() {
    let (home, nats) = (Home::new(), server(""));
    let (url, streams) = (nats.url(), || streams(&nats.url(), ConnectOptions::new()));
    home.run(0, &format!("protect acme/orders --by ops --nats {url}"), &[]);
    let existing = streams();
    // The server has 8 GiB, which no account limit shows.
    let error = home.run(1, &format!("nats setup --nats {url}"), &[("TRIMTAB_NATS__SIZES__BUCKET", "1GiB")]);
    assert_contains(&error, &["insufficient storage", "12240 MiB", "No new stream was left behind"]);
    assert_eq!(streams(), existing);
    assert_contains(&home.run(0, &format!("protect --list --nats {url}"), &[]), &["acme/orders"]);
}

#[test]
#[ignore = "needs nats-server"]
fn small_profile_runs_the_pipeline_in_256_mib() {
    let limits = "max_file: 256MB, disk_max_stream_bytes: 32MB, max_ack_pending: 1000";
    let (home, nats) = (Home::new(), server(&accounts(&[("small", limits)])));
    let url = with_userinfo(&nats.url(), "small:pw");
    home.write(
        "small.toml",
        format!("jetstream.probe = '2s'\n[nats]\nurl = '{url}'\nprofile = 'small'\n{STALE}grace = '0s'"),
    );
    seed(&nats.url(), login("small"));
    for _ in 0..2 {
        let output = home.run(0, "nats setup --config small.toml", &[]);
        assert_contains(&output, &["18 streams with 1 replica, 201 MiB"]);
        assert!(!output.to_lowercase().contains("warn"), "{output}");
    }
    let info = [("$JS.API.STREAM.INFO.ORDERS", json!({}))];
    let reclaim = || {
        let output = home.run(0, &format!("run --apply --config small.toml --from {url}"), &[]);
        assert!(!output.contains("connection to NATS changed"), "{output}");
        request(&nats.url(), login("small"), &info).unwrap()["state"]["messages"].clone()
    };
    eventually!("an empty stream", reclaim(), |messages| *messages == 0);

    home.run(0, "nats check --config small.toml", &[]);
    request(&nats.url(), login("small"), &[("$JS.API.STREAM.DELETE.KV_tt_protected", json!({}))]).unwrap();
    assert_contains(&home.run(1, "nats check --config small.toml", &[]), &["KV_tt_protected", "trimtab nats setup"]);
}

#[test]
fn invalid_bus_settings_are_named() {
    let home = Home::new();
    for (setting, expected) in [
        ("sizes.bucket = 0", "nats.sizes.bucket"),
        ("sizes.queue = '1 XB'", "nats.sizes"),
        ("sizes.buckets = '8MiB'", "buckets"),
        ("profile = 'tiny'", "nats.profile"),
        ("profile = 'SMALL'", "give \"standard\" or \"small\""),
        ("max_ack_pending = 10", "nats.max_ack_pending"),
        ("domain = 'a.b'", "domain \"a.b\""),
    ] {
        home.write("bad.toml", format!("[nats]\n{setting}"));
        assert_contains(&home.run(2, "config check --config bad.toml", &[]), &[expected]);
    }
}
