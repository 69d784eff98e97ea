//! `--client-conf`, observed through `config check`.

use serde_json::{Value, json};
use trimtab_tests::trimtab::{CommandOutput, run};

fn check(client_conf: &str, pulsar: &str) -> CommandOutput {
    let directory = tempfile::tempdir().unwrap();
    let [conf, toml] = ["client.conf", "config.toml"].map(|name| directory.path().join(name).display().to_string());
    std::fs::write(&conf, client_conf).unwrap();
    std::fs::write(&toml, format!("[pulsar]\n{pulsar}")).unwrap();
    let ended = run(directory.path(), &["config", "check", "--client-conf", &conf, "--config", &toml]);
    assert!(!format!("{ended:?}").contains("SECRET"), "{ended:?}");
    ended
}

fn settings(client_conf: &str, pulsar: &str) -> Value {
    check(client_conf, pulsar).exits(0).json()["pulsar"].take()
}

fn plugin(name: &str, params: &str) -> String {
    let package = if name == "OAuth2" { "oauth2." } else { "" };
    format!("authPlugin=org.apache.pulsar.client.impl.auth.{package}Authentication{name}\nauthParams={params}\n")
}

#[test]
fn plugin_parameters_are_read_in_every_spelling() {
    let key = "/oauth2/credentials_file";
    for (name, params, setting, expected) in [
        ("Token", "token:SECRET", "/token_file", "(inline)"),
        ("Token", "SECRET", "/token_file", "(inline)"),
        ("Token", r#"{"token": "SECRET"}"#, "/token_file", "(inline)"),
        ("Token", "file:///a%20b/t ", "/token_file", "/a b/t"),
        ("Token", r"file\:/t", "/token_file", "/t"),
        ("Token", "\"file:///t\"", "/token_file", "/t"),
        ("Tls", "tlsCertFile:/c, tlsKeyFile:/k", "/key_file", "/k"),
        ("Tls", r#"{"tlsCertFile":"/c","tlsKeyFile":"/k"}"#, "/cert_file", "/c"),
        ("Tls", "\ntlsCertificateFilePath=/c\ntlsKeyFilePath=/k", "/cert_file", "/c"),
        ("OAuth2", r#"'{"privateKey":"file:///k"}'"#, key, "/k"),
        ("OAuth2", "{\"privateKey\":\"/k\",\\\n \"scope\":\"a b\"}", "/oauth2/scope", "a b"),
        ("OAuth2", "privateKey:/k,issuerUrl:https://i:1/r", "/oauth2/issuer_url", "https://i:1/r"),
        ("OAuth2", r#"{"privateKey":"data:application/json,%7BSECRET"}"#, key, "(inline)"),
        ("Disabled", "\ntlsTrustCertsFilePath=/ca", "/ca_file", "/ca"),
    ] {
        assert_eq!(settings(&plugin(name, params), "").pointer(setting).unwrap(), expected, "{params}");
    }
}

#[test]
fn address_lists_are_expanded() {
    let found = settings("webServiceUrl=https://a:1,b:2/p/\nbrokerServiceUrl=pulsar://a:3,pulsar://[::1]:4/", "");
    assert_eq!(found["admin"], json!(["https://a:1/p", "https://b:2/p"]));
    assert_eq!(found["service"], json!(["pulsar://a:3", "pulsar://[::1]:4"]));
    assert_eq!(settings("serviceUrl=http://a:1/\nauthPlugin=\nauthParams=", "")["admin"], json!(["http://a:1"]));
}

#[test]
fn file_supplies_defaults_only() {
    let file = plugin("OAuth2", "privateKey:/k,audience:a") + "webServiceUrl=http://a:1\ntlsTrustCertsFilePath=/ca";
    let own = "admin = []\nca_file = '/own'\ntoken_file = '/t'";
    assert_eq!(settings(&file, own), settings("authPlugin=", own));
    let merged = &settings(&file, "oauth2.audience = 'own'")["oauth2"];
    assert_eq!([&merged["audience"], &merged["credentials_file"]], ["own", "/k"]);
    assert!(settings(&plugin("Token", "file:/t"), "oauth2.credentials_file = '/k'")["token_file"].is_null());
}

#[test]
fn unusable_settings_are_refused_by_name() {
    for (file, pulsar, expected) in [
        (plugin("Basic", "user:SECRET"), "", "AuthenticationBasic is not supported"),
        (plugin("Token", "token:"), "", "line 2: authParams"),
        (plugin("Token", "token:SECRET # mine"), "", "line 2: authParams"),
        (plugin("Tls", "SECRET"), "", "line 2: authParams"),
        (plugin("OAuth2", r#"{"privateKey":"SECRET"#), "", "invalid JSON"),
        (plugin("OAuth2", "{}"), "", "privateKey"),
        ("authPlugin=\nuseKeyStoreTls=true\ntlsTrustStorePath=/s".into(), "", "pulsar.ca_file"),
        ("webServiceUrl=http://user:SECRET@a".into(), "", "line 1: webServiceUrl"),
        ("metadataStoreUrl=zk:a:1\ntlsKeyFilePath=/k".into(), "", "has none of"),
        ("authPlugin=".into(), "token_file = '/t'\noauth2.credentials_file = '/k'", "both set"),
        ("authPlugin=".into(), "oauth2.client_secret = 'SECRET'", "client_secret"),
    ] {
        let ended = check(&file, pulsar).exits(2);
        assert!(ended.err.contains(expected), "{file}: {}", ended.err);
    }
}
