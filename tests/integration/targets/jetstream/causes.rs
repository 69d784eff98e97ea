//! Every stored byte has a cause, and the next steps work.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

use serde_json::{Value, json};
use trimtab_tests::nats::NatsRig;
use trimtab_tests::ports::Port;
use trimtab_tests::trimtab::run;
use trimtab_tests::{cache, eventually};

use super::fixture::Fixture;

/// The causes of a plan, which must add up to the bytes that it keeps.
pub(super) fn checked_causes(plan: &Value) -> &Value {
    let (causes, bytes) = (&plan["annotations"]["causes"], |key| plan["accounting"][key].as_u64().unwrap());
    let sum: u64 = causes.as_object().unwrap().values().map(|cause| cause["bytes"].as_u64().unwrap()).sum();
    assert_eq!(sum, bytes("scanned_bytes") - bytes("reclaimable_bytes"), "{causes:#}");
    causes
}

/// Sends a short MQTT 3.1.1 packet and reads its acknowledgement.
fn mqtt_request(socket: &mut TcpStream, kind: u8, body: &[u8]) {
    socket.write_all(&[&[kind, u8::try_from(body.len()).unwrap()], body].concat()).unwrap();
    let mut head = [0; 2];
    socket.read_exact(&mut head).unwrap();
    socket.read_exact(&mut vec![0; head[1].into()]).unwrap();
}

fn mqtt_connect(port: &Port, id: &[u8; 6], is_clean: bool) -> TcpStream {
    let mut socket = eventually!("the MQTT port", TcpStream::connect(port.address()), |socket| socket.is_ok()).unwrap();
    socket.set_read_timeout(Some(eventually::LIMIT)).unwrap();
    mqtt_request(&mut socket, 0x10, &[&b"\0\x04MQTT\x04"[..], &[u8::from(is_clean) << 1, 0, 0, 0, 6], id].concat());
    socket
}

fn shell(fixture: &Fixture, line: &str) {
    let mut command = Command::new("/bin/sh");
    command.args(["-ec", line]).env_clear().env("PATH", cache::nats_cli().unwrap().parent().unwrap());
    let output = command
        .env("HOME", fixture.rig.folder())
        .env("NATS_URL", fixture.rig.url())
        .env("NATS_TIMEOUT", "2m")
        .output()
        .unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
}

async fn seed(fixture: &Fixture, mqtt: &Port) {
    mqtt_request(&mut mqtt_connect(mqtt, b"sensor", false), 0x82, b"\0\x01\0\x01t\x01");
    let mut publisher = mqtt_connect(mqtt, b"source", true);
    (1..=7).for_each(|id| mqtt_request(&mut publisher, 0x32, &[0, 1, b't', 0, id, b'x']));
    eventually!(async "an offline session", fixture.api("CONSUMER.LIST.$MQTT_msgs", Value::Null).await, |list| {
        list["consumers"][0]["push_bound"] != true
    });
    shell(
        fixture,
        "nats object add files; for name in kept gone; do echo data | nats object put files --name $name; done",
    );
    shell(fixture, "nats object del files gone -f; nats kv add settings; nats kv put settings key value");
    fixture.publish("$O.files.C.interrupted", 3).await;

    fixture.stream("jobs", json!({ "retention": "workqueue" })).await;
    fixture.consumer("jobs", "worker", json!({ "filter_subject": "jobs.a", "max_deliver": 2 })).await;
    fixture.publish("jobs.a", 10).await;
    fixture.publish("jobs.b", 8).await;
    fixture.reject("jobs", "worker", 4, 2).await;
    fixture.drain("jobs", "worker", 1).await;

    fixture.stream("left", json!({ "storage": "memory" })).await;
    for (name, messages) in [("live", 1), ("old", 20)] {
        fixture.consumer("left", name, json!({ "filter_subject": format!("left.{name}") })).await;
        fixture.publish(&format!("left.{name}"), messages).await;
    }
    fixture.skip_sequences("left.unread").await;
    fixture.api("CONSUMER.DELETE.left.old", Value::Null).await;

    for (name, max_msgs, labels) in
        [("open", -1, json!({})), ("capped", 9, json!({})), ("kept", -1, json!({ "trimtab.keep": "" }))]
    {
        fixture.stream(name, json!({ "retention": "limits", "max_msgs": max_msgs, "metadata": labels })).await;
        fixture.publish(&format!("{name}.a"), 2).await;
    }
    fixture.stream("copy", json!({ "retention": "limits", "subjects": [], "mirror": { "name": "open" } })).await;
    fixture.await_messages("copy", 2).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn every_byte_has_a_cause_and_the_next_steps_work() {
    let (mqtt, state) = (Port::take().unwrap(), tempfile::tempdir().unwrap());
    let config = format!(
        r#"mqtt {{ listen: "{}" }}
        no_auth_user: admin
        authorization {{ users: [
            {{ user: admin, password: admin }}
            {{ user: blind, password: blind, permissions: {{ publish: {{ deny: "$JS.API.STREAM.MSG.GET.*" }} }} }}
        ] }}"#,
        mqtt.address()
    );
    let fixture = Fixture::with_rig(NatsRig::builder().extra_config(&config), |_| eventually::LIMIT).await;
    seed(&fixture, &mqtt).await;
    let plan = |user| {
        let url = fixture.rig.url_as(user, user);
        run(state.path(), &["plan", "--explain", "--output", "json", "--from", &url]).exits(0).json()
    };
    let (full, denied) = (plan("admin"), plan("blind"));
    let causes = checked_causes(&full);
    for (code, messages) in [
        ("mqtt-offline", 7),
        ("objects", 2),
        ("delete-markers", 1),
        ("orphan-chunks", 3),
        ("key-value", 1),
        ("max-deliver", 4),
        ("work-queue-unread", 8),
        ("consumer-backlog", 6),
        ("unneeded", 20),
        ("no-limits", 2),
        ("within-limits", 2),
        ("protected", 2),
        ("mirror", 2),
    ] {
        assert_eq!(causes[code]["messages"], messages, "{code}: {causes:#}");
    }
    assert_eq!(causes["orphan-chunks"]["bytes"], 3 * (1_000 + 30 + "$O.files.C.interrupted".len()));
    assert!(causes["mqtt-offline"]["next_step"].as_str().unwrap().contains("\"sensor\""), "{causes:#}");
    assert_eq!(["unknown", "mqtt-offline"].map(|code| checked_causes(&denied)[code]["messages"].clone()), [6, 7]);

    for reason in full["items"].as_array().unwrap().iter().flat_map(|item| item["reasons"].as_array().unwrap()) {
        if let Some(line) = reason["says"].as_str().unwrap().split('`').nth(1).filter(|line| line.starts_with("nats "))
        {
            // The removal asks for confirmation on a terminal.
            shell(&fixture, &line.replace(" rmm ", " rmm -f "));
        }
    }
    drop(mqtt_connect(&mqtt, b"sensor", true));
    // The recent chunks stay, because their upload may be running.
    for (stream, messages) in [("$MQTT_msgs", 0), ("left", 1), ("OBJ_files", 5)] {
        fixture.await_messages(stream, messages).await;
    }
    fixture.api("CONSUMER.DELETE.jobs.worker", Value::Null).await;
    fixture.consumer("jobs", "worker", json!({ "filter_subject": "jobs.a" })).await;
    assert_eq!(fixture.drain("jobs", "worker", 9).await, [1, 2, 3, 4, 6, 7, 8, 9, 10]);
}
