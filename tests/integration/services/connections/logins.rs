//! Every kind of login and TLS, for the target and for the bus.

use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use nkeys::KeyPair;
use serde_json::{Value, json};

use super::{Home, PASSWORD_LOGIN, USERINFO, assert_contains, server, with_userinfo};

/// Passes each `{file}` of the options through a pipe, after a byte order mark.
fn plan_through_pipes(home: &Home, url: &str, options: &str) {
    let options = options.replace('{', "<(printf '\u{feff}'; cat ").replace('}', ")");
    let mut shell = Command::new("bash");
    shell.args(["-c", &format!("\"$0\" plan --from {url} {options}")]).arg(trimtab_tests::trimtab::binary());
    let output = shell.current_dir(&home.0).env_clear().env("HOME", home.0.path()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
#[ignore = "needs nats-server"]
fn password_comes_from_url_or_environment() {
    let (home, nats) = (Home::new(), server(PASSWORD_LOGIN));
    let url = nats.url();
    let wrong = [("NATS_USER", "app"), ("NATS_PASSWORD", "wrong")];
    home.connects(&with_userinfo(&url, USERINFO), "", &wrong);
    home.connects(&url, "", &[("NATS_USER", "app"), ("NATS_PASSWORD", "planted/p@ss")]);
    assert_contains(&home.run(1, &format!("plan --from {url}"), &wrong), &[&url, "--creds"]);

    // As in 0.1.0, configured keys override the address.
    home.write("password", "planted/p@ss\n");
    let login = "user = 'app'\npassword_file = 'password'";
    home.write("login.toml", format!("[nats]\n{login}\n[[jetstream.accounts]]\n{login}"));
    home.connects(&with_userinfo(&url, "app:wrong"), "--config login.toml", &wrong);

    let mixed = format!("plan --from {},{}", with_userinfo(&url, USERINFO), with_userinfo(&url, "other"));
    assert_contains(&home.run(2, &mixed, &[]), &["different credentials"]);
}

#[test]
#[ignore = "needs nats-server"]
fn token_comes_from_url_file_or_environment() {
    let (home, nats) = (Home::new(), server("authorization { token: sesame }"));
    let url = nats.url();
    home.write("token", "sesame\n");
    home.write("token.toml", "nats.token_file = 'token'\njetstream.token_file = 'token'");
    home.connects(&with_userinfo(&url, "sesame"), "", &[]);
    home.connects(&url, "--config token.toml", &[]);
    home.connects(&url, "", &[("NATS_TOKEN", "sesame")]);
    home.run(0, &format!("plan --from {url} --token-file token"), &[]);
    plan_through_pipes(&home, &url, "--token-file {token}");
    let ambiguous = home.run(2, &format!("plan --from {url} --token-file token --creds token"), &[]);
    assert_contains(&ambiguous, &["give one of --creds"]);
}

#[test]
#[ignore = "needs nats-server"]
fn nkey_is_shared_with_the_bus_only_at_the_same_address() {
    let (home, key) = (Home::new(), KeyPair::new_user());
    let nats = server(&format!("authorization {{ users: [{{ nkey: {} }}] }}", key.public_key()));
    let url = nats.url();
    home.write("seed", key.seed().unwrap());
    home.connects(&url, "--nkey seed", &[]);
    plan_through_pipes(&home, &url, "--nkey {seed}");
    home.connects(&url, "", &[("NATS_NKEY", "seed")]);
    home.run(0, &format!("plan --from {url} --nats {url} --nkey seed"), &[]);
    let elsewhere = format!("{url}/");
    let refused = home.run(1, &format!("plan --from {url} --nats {elsewhere} --nkey seed"), &[("NATS_NKEY", "seed")]);
    assert_contains(&refused, &[&elsewhere, "authorization violation"]);
}

fn jwt(issuer: &KeyPair, subject: &KeyPair, mut nats: Value) -> String {
    nats["version"] = 2.into();
    let claims = json!({ "iss": issuer.public_key(), "sub": subject.public_key(), "iat": 1, "nats": nats });
    let parts = [json!({ "typ": "JWT", "alg": "ed25519-nkey" }), claims];
    let signed = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(issuer.sign(signed.as_bytes()).unwrap()))
}

#[test]
#[ignore = "needs nats-server"]
fn creds_file_logs_in_and_tier_limits_are_checked() {
    let (operator, system, account) = (KeyPair::new_operator(), KeyPair::new_account(), KeyPair::new_account());
    let tier = json!({ "disk_storage": 256 << 20, "streams": -1, "consumer": -1 });
    let limits = json!({ "subs": -1, "data": -1, "payload": -1, "conn": -1, "tiered_limits": { "R1": tier } });
    let nats = server(&format!(
        "operator: {:?}\nsystem_account: {system_key}\nresolver: MEMORY\nresolver_preload {{ {system_key}: {:?}, {}: {:?} }}",
        jwt(&operator, &operator, json!({ "type": "operator" })),
        jwt(&operator, &system, json!({ "type": "account" })),
        account.public_key(),
        jwt(&operator, &account, json!({ "type": "account", "limits": limits })),
        system_key = system.public_key(),
    ));
    let (home, url, user) = (Home::new(), nats.url(), KeyPair::new_user());
    let block = |name: &str, text: String| format!("-----BEGIN {name}-----\n{text}\n------END {name}------\n");
    let claims = jwt(&account, &user, json!({ "type": "user", "subs": -1, "data": -1, "payload": -1 }));
    home.write("user.creds", block("NATS USER JWT", claims) + &block("USER NKEY SEED", user.seed().unwrap()));

    let setup = format!("nats setup --nats {url} --creds user.creds");
    assert_contains(&home.run(1, &setup, &[]), &["max_storage is 256 MiB"]);
    let small = ("TRIMTAB_NATS__PROFILE", "small");
    home.run(0, &setup, &[small]);
    home.connects(&url, "--creds user.creds", &[small]);
    plan_through_pipes(&home, &url, "--creds {user.creds}");
    home.connects(&url, "", &[small, ("NATS_CREDS", "user.creds")]);
}

#[test]
#[ignore = "needs nats-server and openssl"]
fn certificates_and_tls_first() {
    let home = Home::new();
    let signed = "-CA ca.pem -CAkey ca.key -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE";
    for (name, issuer) in [("ca", ""), ("server", signed), ("client", signed)] {
        let arguments = format!(
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {name}.key -out {name}.pem \
             -subj /CN={name} {issuer}"
        );
        let output = Command::new("openssl").args(arguments.split_whitespace()).current_dir(&home.0).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    let tls_server = |extra: &str| {
        let [cert, key, ca] = ["server.pem", "server.key", "ca.pem"].map(|name| home.0.path().join(name));
        server(&format!("tls {{ cert_file: {cert:?}, key_file: {key:?}, ca_file: {ca:?}, {extra} }}"))
    };
    let mutual = tls_server("verify: true");
    let url = mutual.url().replace("nats:", "tls:");
    home.connects(&url, "--tlsca ca.pem --tlscert client.pem --tlskey client.key", &[]);
    plan_through_pipes(&home, &url, "--tlsca {ca.pem} --tlscert {client.pem} --tlskey {client.key}");
    let identity = [("NATS_CERT", "client.pem"), ("NATS_KEY", "client.key")];
    home.run(0, &format!("plan --from {url} --ca-file ca.pem"), &identity);
    assert_contains(&home.run(1, &format!("plan --from {url}"), &identity), &["--tlsca"]);

    let first = tls_server("handshake_first: true");
    home.write("first.toml", "nats.tls_first = true\njetstream.tls_first = true");
    home.connects(&first.url(), "--tlsfirst", &[("NATS_CA", "ca.pem")]);
    let plan = format!("plan --from {} --tlsca ca.pem", first.url());
    assert!(!home.run(0, &format!("{plan} --config first.toml"), &[]).contains("retrying with TLS first"));
    assert_contains(&home.run(0, &plan, &[]), &["retrying with TLS first"]);
}
