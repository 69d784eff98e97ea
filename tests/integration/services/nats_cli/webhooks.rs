//! Webhooks share the console's address and must not bypass its access control.

use serde_json::json;
use trimtab_console::{Grade, new_token};
use trimtab_tests::http::request;
use trimtab_tests::ports::Port;
use trimtab_tests::trimtab::{spawn, start};

use super::Fixture;
use super::shipped::{ShippedServer, new_key};

const TOPIC: &str = "jetstream://$G/ORDERS";
/// The statuses of an accepted scan, trim and protection.
const ACCEPTED: [u16; 3] = [202, 202, 200];

/// Starts `run` with `env`, calls the 3 webhooks with one header, and returns their statuses.
fn call_webhooks(fixture: &Fixture, env: &[(&str, &str)], (name, value): (&str, &str)) -> [u16; 3] {
    let (port, state) = (Port::take().unwrap(), tempfile::tempdir().unwrap());
    let (from, address) = (fixture.nats.url(), port.address());
    let args = ["run", "--apply", "--every", "1h", "--from", &from, "--http", &address];
    let mut process = start("run", state.path(), &args, env).unwrap();
    process.wait_until(|| request("GET", &format!("http://{address}/livez"), None, None).is_ok()).unwrap();
    let client = reqwest::blocking::Client::builder().redirect(reqwest::redirect::Policy::none()).build().unwrap();
    let calls = [
        ("scans", json!({})),
        ("trims", json!({ "topic": TOPIC })),
        ("protections", json!({ "subject": TOPIC, "by": "anna" })),
    ];
    calls.map(|(path, body)| {
        let call = client.post(format!("http://{address}/v1/{path}")).header(name, value).body(body.to_string());
        call.send().unwrap().status().as_u16()
    })
}

#[test]
#[ignore = "needs nats-server"]
fn neither_a_web_page_nor_a_viewer_can_call_a_webhook() {
    let _ = rustls::crypto::ring::default_provider().install_default();
    let fixture = Fixture::new();
    let file = |name: &str, text: &str| {
        let path = fixture.state().join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let anonymous = ("user-agent", "curl");
    assert_eq!(call_webhooks(&fixture, &[], anonymous), ACCEPTED);
    assert_eq!(call_webhooks(&fixture, &[], ("origin", "https://evil.example")), [403; 3]);

    let (token, line) = new_token("bob", Grade::Viewer).unwrap();
    let viewer = ("authorization", &*format!("Bearer {token}"));
    let console_tokens = ("TRIMTAB_CONSOLE__TOKENS_FILE", &*file("people", &line));
    assert_eq!(call_webhooks(&fixture, &[console_tokens], anonymous), [303; 3], "sent to log in");
    assert_eq!(call_webhooks(&fixture, &[console_tokens], viewer), [403; 3]);

    let both = [console_tokens, ("TRIMTAB_HTTP__TOKEN_FILE", &*file("token", "open-sesame\n"))];
    assert_eq!(call_webhooks(&fixture, &both, viewer), [401; 3]);
    assert_eq!(call_webhooks(&fixture, &both, ("authorization", "Bearer open-sesame")), ACCEPTED);

    file("token", "\n");
    let args = ["run", "--apply", "--from", &fixture.nats.url(), "--http", "127.0.0.1:0"];
    let ended = spawn(fixture.state(), &args, &both).wait().exits(2);
    assert!(ended.err.contains("is empty"), "{ended:?}");
}

#[test]
#[ignore = "needs nats-server"]
fn shipped_audit_user_reports_that_it_cannot_store_a_protection() {
    let (shipped, port) = (ShippedServer::set_up(), Port::take().unwrap());
    let (_, key) = new_key(shipped.state.path(), "signing.nkey");
    let _audit =
        shipped.start("audit", "audit", &["audit", "run", "--trust-executor", &key, "--http", &port.address()]);
    let (url, body) = (format!("http://{}/v1/protections", port.address()), json!({ "subject": TOPIC, "by": "anna" }));
    let reply = request("POST", &url, None, Some(&body.to_string())).unwrap();
    assert_eq!(reply.status, 503, "{}", reply.body);
    assert!(
        reply.body.contains("tt_protected") && reply.body.contains("give this user the permission"),
        "{}",
        reply.body
    );
    assert_eq!(shipped.run("operator", &["protect", "--list", "--output", "json"]).json()["protected"], json!([]));
    let log = std::fs::read_to_string(shipped.state_dir("audit").join("audit/audit-main.jsonl")).unwrap();
    assert!(!log.contains(TOPIC), "{log}");
}
