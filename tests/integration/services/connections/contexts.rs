//! Contexts of the `nats` CLI and its variables.

use std::process::Command;

use async_nats::ConnectOptions;
use serde_json::json;

use super::{Home, PASSWORD_LOGIN, assert_contains, request, seed, server};

#[test]
#[ignore = "needs nats-server and the nats CLI"]
fn context_selects_the_target_and_only_configuration_selects_a_bus() {
    let (home, nats) = (Home::new(), server(PASSWORD_LOGIN));
    let url = nats.url();
    let login = || ConnectOptions::with_user_and_password("app".into(), "planted/p@ss".into());
    let streams = || request(&url, login(), &[("$JS.API.INFO", json!({}))]).unwrap()["streams"].as_u64().unwrap();
    seed(&url, login());
    let mut add = Command::new(trimtab_tests::cache::nats_cli().unwrap());
    add.args(["context", "add", "prod", "--select", "--server", &url, "--user", "app", "--password", "planted/p@ss"]);
    // The CLI ignores HOME, and would write into the real home directory.
    assert!(add.env_clear().env("XDG_CONFIG_HOME", home.0.path().join(".config")).output().unwrap().status.success());

    let ambient = [("NATS_URL", url.as_str()), ("NATS_CONTEXT", "prod")];
    assert_contains(&home.run(0, "plan --context prod --explain", &ambient), &["ORDERS"]);
    home.run(0, "run --apply --context prod", &ambient);
    home.run(0, "protect jetstream://$G/ORDERS --by ops --context prod", &ambient);
    home.run(2, "nats setup", &ambient);
    home.run(2, "plan", &ambient);
    assert_eq!(streams(), 1, "an embedded run created streams");

    home.run(0, "nats setup --context prod", &[]);
    assert_eq!(streams(), 19);
    home.write("both.toml", "system = 'jetstream'\njetstream.context = 'prod'\nnats.context = 'prod'");
    home.run(0, "doctor --config both.toml", &[]);

    home.write("password", "planted/p@ss\n");
    for password in ["env://PASSWORD", "file://~/password", "file://${HOME}/password"] {
        home.write("other.json", json!({ "url": url, "user": "app", "password": password }).to_string());
        home.run(0, "plan --context other.json", &[("PASSWORD", "planted/p@ss")]);
    }
}

#[test]
fn unusable_context_is_refused_with_its_cause() {
    let home = Home::new();
    assert_contains(&home.run(2, "plan --context absent", &[]), &["absent.json", "nats context ls"]);
    for (text, cause) in [
        (r#""planted""#, "line 1"),
        (r#"{"socks_proxy": "planted"}"#, "socks_proxy is not supported"),
        (r#"{"token": "op://planted"}"#, "token is an op://"),
        (r#"{"creds": "$UNSET/user.creds"}"#, "$UNSET"),
        (r#"{"url": 4222}"#, "url is not a string"),
    ] {
        home.write(".config/nats/context/bad.json", text);
        let error = home.run(2, "plan --context bad", &[]);
        assert_contains(&error, &["\"bad\"", cause]);
        assert!(!error.contains("planted"), "{error}");
    }
}

#[test]
#[ignore = "needs nats-server"]
fn context_of_another_server_is_not_used_for_the_bus() {
    let (home, bus, target) =
        (Home::new(), server("authorization { token: bus }"), trimtab_tests::ports::Port::take().unwrap());
    home.write("token", "bus");
    home.write("bus.toml", format!("[nats]\nurl = '{}'\ntoken_file = 'token'\nprofile = 'small'", bus.url()));
    let other = json!({ "url": format!("nats://{}", target.address()), "token": "bus", "jetstream_domain": "other" });
    home.write("other.json", other.to_string());
    home.run(0, "protect jetstream://$G/ORDERS --by ops --config bus.toml --context other.json", &[]);
    assert_contains(&home.run(0, "protect --list --config bus.toml", &[]), &["ORDERS"]);
    // The context's token would be accepted if it were sent.
    home.run(1, &format!("protect --list --nats {} --context other.json", bus.url()), &[]);
}
