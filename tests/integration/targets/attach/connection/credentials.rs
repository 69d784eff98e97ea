//! Client certificates and OAuth2 against a real broker.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use serde_json::json;
use tempfile::TempDir;
use trimtab_targets::Class;
use trimtab_targets::pulsar::auth::{Credentials, OAuth2Options, Secret};
use trimtab_targets::pulsar::subscriptions::{Consume, SubscriptionOptions, Subscriptions, Trim};
use trimtab_targets::pulsar::wire::TlsOptions;
use trimtab_targets::pulsar::{Admin, AdminOptions, Binary, BinaryOptions};
use trimtab_tests::eventually::LIMIT;
use trimtab_tests::pulsar::{Builder, PulsarRig, SUPERUSER};
use trimtab_tests::{eventually, now_ms};
use wiremock::matchers::method;
use wiremock::{Mock, MockServer, Request, ResponseTemplate};

use crate::attach::fixture::{Fixture, Hook, expect_done, name, permit};

/// A certificate authority, the certificate `client` that it signed, and the self-signed `stranger`.
pub(super) struct Certificates(TempDir);

impl Certificates {
    pub(super) fn create() -> Certificates {
        let files = Certificates(tempfile::tempdir().unwrap());
        let request = "openssl req -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes";
        files.run(&format!("{request} -x509 -keyout ca.key -out ca.pem -subj /CN=ca"));
        files.run(&format!("{request} -x509 -keyout stranger.key -out stranger.pem -subj /CN={SUPERUSER}"));
        files.run(&format!("{request} -keyout client.key -out client.csr -subj /CN={SUPERUSER}"));
        // Without extensions, OpenSSL 3.0 issues X.509 v1.
        files.run("openssl x509 -req -in client.csr -CA ca.pem -CAkey ca.key -CAcreateserial -out client.pem");
        files.run("keytool -importcert -noprompt -file ca.pem -keystore trust.p12 -storepass password");
        files
    }

    pub(super) fn configure(&self, broker: Builder) -> Builder {
        let provider = "org.apache.pulsar.broker.authentication.AuthenticationProvider";
        broker
            .setting("authenticationProviders", &format!("{provider}Token,{provider}Tls"))
            // The broker closes a connection that has not answered its challenge by the next check.
            .setting("authenticationRefreshCheckSeconds", "5")
            .setting("tlsTrustStoreType", "PKCS12")
            .setting("tlsTrustStore", self.0.path().join("trust.p12").to_str().unwrap())
            .setting("tlsTrustStorePassword", "password")
    }

    fn run(&self, command: &str) -> Vec<u8> {
        let mut words = command.split(' ');
        let output = Command::new(words.next().unwrap()).args(words).current_dir(&self.0).output().expect(command);
        assert!(output.status.success(), "{command}: {output:?}");
        output.stdout
    }

    fn identity(&self, certificate: &str, key: &str) -> Option<Vec<u8>> {
        Some([certificate, key].map(|file| std::fs::read(self.0.path().join(file)).unwrap()).concat())
    }

    /// A superuser token that expires in 2 to 3 s.
    fn expiring_token(&self, rig: &PulsarRig) -> String {
        let parts = [json!({ "alg": "HS256" }), json!({ "sub": SUPERUSER, "exp": now_ms() / 1000 + 3 })];
        let signed = parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        std::fs::write(self.0.path().join("claims"), &signed).unwrap();
        let secret = std::fs::read(rig.folder().join("token.secret")).unwrap();
        let key: String = secret.iter().map(|byte| format!("{byte:02x}")).collect();
        let mac = self.run(&format!("openssl dgst -sha256 -binary -mac HMAC -macopt hexkey:{key} claims"));
        format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(mac))
    }
}

/// An OAuth2 issuer that returns `first`, and then superuser tokens.
struct Issuer {
    server: MockServer,
    issued: Arc<AtomicUsize>,
}

impl Issuer {
    async fn start(rig: &PulsarRig, first: String) -> Issuer {
        let (server, issued) = (MockServer::start().await, Arc::new(AtomicUsize::new(0)));
        let discovery = ResponseTemplate::new(200).set_body_json(json!({ "token_endpoint": server.uri() }));
        Mock::given(method("GET")).respond_with(discovery).mount(&server).await;
        let (count, later) = (issued.clone(), rig.token(SUPERUSER).unwrap());
        let issue = move |_: &Request| {
            let token = if count.fetch_add(1, Ordering::SeqCst) == 0 { &first } else { &later };
            let body = json!({ "access_token": token, "token_type": "Bearer", "expires_in": 3600 });
            ResponseTemplate::new(200).set_body_json(body)
        };
        Mock::given(method("POST")).respond_with(issue).mount(&server).await;
        Issuer { server, issued }
    }

    fn credentials(&self) -> Credentials {
        let key = json!({ "client_id": "id", "client_secret": "secret", "issuer_url": self.server.uri() });
        Credentials::from_oauth2(OAuth2Options::new(Secret::Inline(key.to_string())))
    }

    fn issued(&self) -> usize {
        self.issued.load(Ordering::SeqCst)
    }
}

/// Clients without configured addresses, which must choose the registered TLS ports.
fn clients(fixture: &Fixture, identity_pem: Option<Vec<u8>>, credentials: Credentials) -> (Arc<Admin>, Arc<Binary>) {
    let (ca_pem, credentials) = (Some(std::fs::read(fixture.rig.ca()).unwrap()), Arc::new(credentials));
    let certificates = TlsOptions { ca_pem: ca_pem.clone(), identity_pem: identity_pem.clone() };
    let admin = Admin::new(AdminOptions { ca_pem, identity_pem, rate: 0.0, ..AdminOptions::default() }).unwrap();
    fixture.runtime.block_on(admin.allow(&[fixture.rig.web(), fixture.rig.web_tls()]));
    let binary = Binary::new(BinaryOptions { certificates, ..BinaryOptions::default() }).unwrap();
    (Arc::new(admin.with_credentials(credentials.clone())), Arc::new(binary.with_credentials(credentials)))
}

fn move_subscription(fixture: &Fixture, topic: &str, (admin, binary): (Arc<Admin>, Arc<Binary>)) {
    let entries = fixture.create_topic(topic, "s", 5);
    let options = SubscriptionOptions { prompt: LIMIT, ..SubscriptionOptions::default() };
    let subscriptions = Subscriptions::new(admin, binary, fixture.inventory.clone(), options);
    let job = Consume { subscriber: fixture.subscriber(topic, "s"), up_to: entries[2], trim: Trim::Nothing };
    expect_done(fixture.runtime.block_on(subscriptions.consume(&job, &Hook::none(), &permit())));
    assert_eq!(fixture.rest.backlog(topic, "s"), &entries[3..]);
}

pub(super) fn client_certificate_moves_a_subscription(fixture: &Fixture, files: &Certificates) {
    let trusted = clients(fixture, files.identity("client.pem", "client.key"), Credentials::default());
    move_subscription(fixture, "acme/tls/certificate", trusted);

    // The broker may reset the connection before its TLS alert is read.
    let (stranger, _) = clients(fixture, files.identity("stranger.pem", "stranger.key"), Credentials::default());
    let check = || fixture.runtime.block_on(stranger.check_credentials()).unwrap_err();
    eventually!("a rejected certificate", check(), |error| error.class() == Class::Refused);

    let mismatched = TlsOptions { ca_pem: None, identity_pem: files.identity("stranger.pem", "client.key") };
    assert!(mismatched.client().unwrap_err().contains("another certificate"));
}

pub(super) fn oauth2_tokens_are_renewed(fixture: &Fixture, files: &Certificates, service: &str) {
    let (runtime, topic) = (&fixture.runtime, "acme/tls/oauth2");
    let issuer = runtime.block_on(Issuer::start(&fixture.rig, "revoked".to_owned()));
    move_subscription(fixture, topic, clients(fixture, None, issuer.credentials()));
    assert_eq!(issuer.issued(), 2);

    // A role without permissions keeps its token.
    let issuer = runtime.block_on(Issuer::start(&fixture.rig, fixture.rig.token("nobody").unwrap()));
    let (admin, _) = clients(fixture, None, issuer.credentials());
    assert_eq!(runtime.block_on(admin.read_cursors(&name(topic))).unwrap_err().class(), Class::Refused);
    runtime.block_on(admin.check_credentials()).unwrap();
    assert_eq!(issuer.issued(), 1);

    // A connection outlives its first token.
    let issuer = runtime.block_on(Issuer::start(&fixture.rig, files.expiring_token(&fixture.rig)));
    let ((_, binary), topic) = (clients(fixture, None, issuer.credentials()), name(topic).subject());
    runtime.block_on(binary.allow(&[service.to_owned()]));
    let mut connection = runtime.block_on(binary.owner(&topic)).unwrap();
    eventually!("a second token", issuer.issued(), |issued| *issued == 2);
    runtime.block_on(connection.look_up(&topic, false)).unwrap();
}
