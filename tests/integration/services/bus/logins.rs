//! Logins, permissions and TLS on a real nats-server.

use std::process::Command;

use tokio::time::timeout;
use trimtab_bus::conformance::{event, quick};
use trimtab_bus::{Bus, BusError, Credentials, JetStream, NatsOptions, Role, Tls};
use trimtab_events::Event;
use trimtab_tests::eventually::LIMIT;
use trimtab_tests::nats;

use super::fixture::{patient, start_nats};

/// A publish without permission gets no reply and times out. The error must still name the cause.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn nats_missing_permissions_are_named() {
    let users = r#"authorization { users: [
        { user: admin, password: a },
        { user: audit, password: b, permissions: {
            publish: ["$JS.API.CONSUMER.INFO.TT_RES.audit", "$JS.API.CONSUMER.MSG.NEXT.TT_RES.audit", "$JS.ACK.TT_RES.audit.>"],
            subscribe: ["_INBOX_audit.>"] } } ] }"#;
    let nats = start_nats(users);
    let as_user = |user: &str, password: &str| NatsOptions {
        credentials: Credentials::UserPassword { user: user.to_owned(), password: password.to_owned() },
        ..nats.options(patient())
    };
    let admin = JetStream::connect(as_user("admin", "a")).await.expect("connected");
    admin.publish(&event(Role::Audit, "a", "x")).await.expect("published");
    let text = JetStream::connect(as_user("admin", "wrong")).await.err().expect("refused").to_string();
    assert!(text.contains("refused") && !text.contains("wrong"), "{text}");
    let options = NatsOptions { create: false, inbox_prefix: Some("_INBOX_audit".to_owned()), ..as_user("audit", "b") };
    let audit = JetStream::connect(options).await.expect("connected");
    audit.verify_role(Role::Audit).await.expect("allowed");
    let got = timeout(LIMIT, audit.take(Role::Audit)).await.expect("in time").expect("taken");
    got.settle.done().await.expect("acknowledged");
    let refused = audit.publish(&event(Role::Executor, "a", "x")).await;
    let Err(BusError::Refused { why, .. }) = refused else { panic!("{refused:?}") };
    assert!(why.contains("Permissions Violation") && why.contains("give this user"), "{why}");
    let refused = audit.verify_role(Role::Executor).await;
    assert!(matches!(refused, Err(BusError::Refused { .. })), "{refused:?}");
}

/// Runs both sides of a recovery as the users of the shipped configuration.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn nats_recovery_lanes_work_with_shipped_permissions() {
    let pairs = nats::ROLES.map(|role| (role, nkeys::KeyPair::new_user()));
    let directory = tempfile::tempdir().expect("directory created");
    let keys: Vec<(&str, String)> = pairs
        .iter()
        .map(|(role, pair)| {
            std::fs::write(directory.path().join(role), pair.seed().expect("a seed")).expect("written");
            (*role, pair.public_key())
        })
        .collect();
    let rig = tokio::task::spawn_blocking(move || {
        let keys: Vec<(&str, &str)> = keys.iter().map(|(role, key)| (*role, key.as_str())).collect();
        nats::NatsRig::builder().shipped(&keys).start().expect("nats-server")
    })
    .await
    .expect("a rig");
    let role = async |user: &str| {
        let options = NatsOptions {
            servers: rig.urls(),
            credentials: Credentials::NkeySeedFile(directory.path().join(user)),
            inbox_prefix: Some(format!("_INBOX_{user}")),
            create: user == "admin",
            bus: patient(),
            ..NatsOptions::default()
        };
        JetStream::connect(options).await.expect("connected")
    };
    let _admin = role("admin").await;
    let (recover, recovery) = (role("recover").await, role("recovery").await);
    recover.publish(&event(Role::Recovery, "job", "x")).await.expect("published");
    let got = timeout(LIMIT, recovery.take_lane(Role::Recovery, "t")).await.expect("in time").expect("taken");
    recovery.publish(&event(Role::Finisher, "report", "x")).await.expect("published");
    got.settle.done().await.expect("acknowledged");
    let got = timeout(LIMIT, recover.take_lane(Role::Finisher, "t")).await.expect("in time").expect("taken");
    got.settle.dead("to see that it may".to_owned()).await.expect("dead-lettered");
    let outcome = Event { action: "recovered".to_owned(), ..event(Role::Audit, "outcome", "x") };
    recover.publish(&outcome).await.expect("published");
    let refused = recovery.publish(&event(Role::Recovery, "forged", "y")).await;
    assert!(matches!(refused, Err(BusError::Refused { .. })), "{refused:?}");
}

/// The example key pair from the NATS documentation.
const NKEY: &str = "UDXU4RCSJNZOIQHZNWXHXORDPRTGNJAHAHFRGZNEEJCPQTT2M7NLCNF4";
const NKEY_SEED: &str = "SUACSSL3UAHUDXKFSNVUZRF5UHPMWZ6BFDTJ7M6USDXIEDNPPQYYYCU3VY";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn nats_nkey_login_and_credential_file_errors() {
    let nats = start_nats(&format!("authorization {{ users: [ {{ nkey: {NKEY} }} ] }}"));
    let seed = nats.0.folder().join("seed");
    std::fs::write(&seed, format!("{NKEY_SEED}\n")).expect("written");
    let with = |credentials| NatsOptions { credentials, ..nats.options(quick()) };
    JetStream::connect(with(Credentials::NkeySeedFile(seed.clone()))).await.expect("connected");
    let text = JetStream::connect(with(Credentials::None)).await.err().expect("refused").to_string();
    assert!(text.contains("refused"), "{text}");
    let absent = nats.0.folder().join("absent");
    for credentials in [Credentials::NkeySeedFile(absent.clone()), Credentials::CredsFile(absent.clone())] {
        let text = JetStream::connect(with(credentials)).await.err().expect("refused").to_string();
        assert!(text.contains(&absent.display().to_string()), "{text}");
    }
    // No error quotes the file: a damaged seed, a seed in place of credentials, or the seed of an unknown user.
    let stranger = nkeys::KeyPair::new_user().seed().expect("a seed");
    for (content, credentials) in [
        ("not a seed", Credentials::NkeySeedFile(seed.clone())),
        (&NKEY_SEED[..NKEY_SEED.len() - 1], Credentials::NkeySeedFile(seed.clone())),
        (NKEY_SEED, Credentials::CredsFile(seed.clone())),
        (&stranger, Credentials::NkeySeedFile(seed.clone())),
    ] {
        std::fs::write(&seed, content).expect("written");
        let error = JetStream::connect(with(credentials)).await.err().expect("refused");
        let text = format!("{error} {error:?}");
        assert!(text.contains("connect to NATS") && !text.contains(&content[..10]), "{text}");
    }
    let tls = Tls { ca: Some(absent), ..Tls::default() };
    let text =
        JetStream::connect(NatsOptions { tls, ..nats.options(quick()) }).await.err().expect("refused").to_string();
    assert!(text.contains("absent"), "{text}");
    let unreachable = NatsOptions { servers: vec!["nats://127.0.0.1:1".to_owned()], ..nats.options(quick()) };
    let refused = JetStream::connect(unreachable).await.err().expect("no server is listening");
    assert!(matches!(refused, BusError::Unavailable { .. }), "{refused}");
}

/// Mutual TLS, with the user name taken from the client certificate.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server and openssl"]
async fn nats_over_tls_with_certificates() {
    let directory = tempfile::tempdir().expect("directory created");
    let path = |name: &str| directory.path().join(name);
    let openssl = |arguments: &str| {
        let output = Command::new("openssl").args(arguments.split(' ')).current_dir(directory.path()).output();
        let output = output.expect("openssl on the path");
        assert!(output.status.success(), "openssl {arguments}: {}", String::from_utf8_lossy(&output.stderr));
    };
    let key = "-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes";
    openssl(&format!("req -x509 {key} -keyout ca.key -out ca.pem -subj /CN=ca -days 2"));
    for (name, usage) in [("server", "subjectAltName=IP:127.0.0.1"), ("client", "subjectAltName=email:worker@trimtab")]
    {
        openssl(&format!("req {key} -keyout {name}.key -out {name}.csr -subj /CN={name}"));
        std::fs::write(path(&format!("{name}.ext")), usage).expect("written");
        openssl(&format!(
            "x509 -req -in {name}.csr -CA ca.pem -CAkey ca.key -CAcreateserial -out {name}.pem -days 2 -extfile {name}.ext"
        ));
    }
    let server = |file: &str| format!("{:?}", path(file));
    let nats = start_nats(&format!(
        "tls {{ cert_file: {}, key_file: {}, ca_file: {}, verify_and_map: true }}
         authorization {{ users: [ {{ user: \"worker@trimtab\" }} ] }}",
        server("server.pem"),
        server("server.key"),
        server("ca.pem")
    ));
    let tls =
        Tls { ca: Some(path("ca.pem")), cert: Some(path("client.pem")), key: Some(path("client.key")), required: true };
    let bus = JetStream::connect(NatsOptions { tls: tls.clone(), ..nats.options(quick()) }).await.expect("connected");
    bus.publish(&event(Role::Audit, "a", "x")).await.expect("published");
    for tls in
        [Tls { cert: None, ..tls.clone() }, Tls { cert: None, key: None, ..tls.clone() }, Tls { ca: None, ..tls }]
    {
        let text =
            JetStream::connect(NatsOptions { tls, ..nats.options(quick()) }).await.err().expect("refused").to_string();
        assert!(text.contains("connect to NATS at"), "{text}");
    }
}
