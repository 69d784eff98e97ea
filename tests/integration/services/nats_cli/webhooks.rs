//! Webhooks are on the console's address, and no way around what it asks of people.

use serde_json::json;
use trimtab_console::{Grade, new_token};
use trimtab_tests::http::request;
use trimtab_tests::ports::Port;
use trimtab_tests::trimtab::{begin, start};

use super::{Ground, PATIENCE};

const TOPIC: &str = "jetstream://$G/ORDERS";
/// What a scan, a trim and a protection are answered with when they are taken.
const TAKEN: [u16; 3] = [202, 202, 200];

/// Statuses of the three webhooks of a `run` with these settings, when they are called with this header.
fn answers(ground: &Ground, env: &[(&str, &str)], (name, value): (&str, &str)) -> [u16; 3] {
    let (port, state) = (Port::take().unwrap(), tempfile::tempdir().unwrap());
    let (from, address) = (ground.nats.url(), port.address());
    let args = ["run", "--apply", "--every", "1h", "--from", &from, "--http", &address];
    let mut process = start("run", state.path(), &args, env).unwrap();
    process.wait_until(PATIENCE, || request("GET", &format!("http://{address}/livez"), None, None).is_ok()).unwrap();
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
    let ground = Ground::new();
    let file = |name: &str, text: &str| {
        let path = ground.state().join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let anybody = ("user-agent", "curl");
    assert_eq!(answers(&ground, &[], anybody), TAKEN);
    assert_eq!(answers(&ground, &[], ("origin", "https://evil.example")), [403; 3]);

    let (token, line) = new_token("bob", Grade::Viewer).unwrap();
    let viewer = ("authorization", &*format!("Bearer {token}"));
    let people = ("TRIMTAB_CONSOLE__TOKENS_FILE", &*file("people", &line));
    assert_eq!(answers(&ground, &[people], anybody), [303; 3], "sent to log in");
    assert_eq!(answers(&ground, &[people], viewer), [403; 3]);

    let both = [people, ("TRIMTAB_HTTP__TOKEN_FILE", &*file("token", "open-sesame\n"))];
    assert_eq!(answers(&ground, &both, viewer), [401; 3]);
    assert_eq!(answers(&ground, &both, ("authorization", "Bearer open-sesame")), TAKEN);

    file("token", "\n");
    let args = ["run", "--apply", "--from", &ground.nats.url(), "--http", "127.0.0.1:0"];
    let ended = begin(ground.state(), &args, &both).wait().exits(2);
    assert!(ended.err.contains("is empty"), "{ended:?}");
}
