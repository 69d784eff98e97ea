//! Plants a secret in each setting, and searches everything that trimtab emits or stores.

use std::path::Path;

use async_nats::ConnectOptions;
use trimtab::config::Config;
use trimtab_tests::eventually;
use trimtab_tests::otlp::Receiver;
use trimtab_tests::ports::Port;
use trimtab_tests::webhook::Webhook;

use super::{Home, PASSWORD_LOGIN, STALE, USERINFO, assert_contains, seed, server, with_userinfo};

/// Every secret in these tests contains this word.
const PLANTED: &str = "planted";
const VERBOSE: (&str, &str) = ("RUST_LOG", "trace");

#[track_caller]
fn assert_clean(place: &str, content: &[u8]) {
    let text = String::from_utf8_lossy(content);
    assert_eq!(text.lines().find(|line| line.contains(PLANTED)), None, "{place}");
}

/// Searches all files below a directory, and returns their number.
fn assert_files_clean(directory: &Path) -> usize {
    let search = |path: &Path| {
        if path.is_dir() {
            return assert_files_clean(path);
        }
        match std::fs::read(path) {
            // A running server replaces its files.
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => return 0,
            content => assert_clean(&path.display().to_string(), &content.unwrap()),
        }
        1
    };
    std::fs::read_dir(directory).unwrap().map(|entry| search(&entry.unwrap().path())).sum()
}

#[test]
#[ignore = "needs nats-server"]
fn no_secret_reaches_output_logs_traces_plans_or_state() {
    let (home, nats) = (Home::new(), server(PASSWORD_LOGIN));
    let (webhook, traces, closed) =
        (Webhook::start(usize::MAX).unwrap(), Receiver::start().unwrap(), Port::take().unwrap());
    seed(&nats.url(), ConnectOptions::with_user_and_password("app".into(), "planted/p@ss".into()));
    let (url, nowhere) = (with_userinfo(&nats.url(), USERINFO), format!("u:planted@{}", closed.address()));
    let (hook, otlp) = (with_userinfo(&webhook.url(), "u:planted"), with_userinfo(&traces.url(), "u:planted"));
    home.write("token", "planted-token");
    home.write(
        "all.toml",
        format!(
            "system = 'jetstream'\nstate_dir = 'written/state'\njetstream.url = '{url}'\nnats.url = '{url}'\n\
             hedwig.metadata = 'zk://{nowhere}'\n\
             [notify]\nwebhook = '{hook}/planted?key=planted'\ntoken_file = 'token'\n\
             [telemetry]\notlp_endpoint = '{otlp}'\ntrace_link = 'http://{nowhere}/{{trace_id}}'\n\
             [pulsar]\nmetadata = 'zk://{nowhere}'\nconfiguration_metadata = '{nowhere}'\n\
             bookkeeper_metadata = 'zk+null://{nowhere}/ledgers'\n\
             admin = ['http://{nowhere}']\nservice = ['pulsar://{nowhere}']\n\
             [pulsar.oauth2]\nissuer_url = 'http://{nowhere}'\ncredentials_file = 'data:application/json,planted'\n\
             {STALE}grace = '1h'"
        ),
    );
    let check = |code: i32, line: &str| {
        let output = home.run(code, &format!("{line} --config all.toml"), &[VERBOSE]);
        assert_clean(line, output.as_bytes());
        output
    };
    assert_contains(&check(0, "config check"), &[&with_userinfo(&nats.url(), "***")]);
    check(0, "nats setup");
    check(1, "doctor");
    check(1, "doctor --output json");

    let log = home.0.path().join("written/run.log");
    std::fs::create_dir_all(log.parent().unwrap()).unwrap();
    let no_scheme = url.replace("nats://", "");
    let saved = check(0, &format!("plan --from {url} --nats {no_scheme} -o written/plan.json"));
    assert_contains(&saved, &["trimtab keeps its state there"]);
    assert_contains(&std::fs::read_to_string(home.0.path().join("written/plan.json")).unwrap(), &["--from", "--nats"]);
    assert_contains(&check(0, &format!("plan --from {url} --nats {no_scheme}")), &["\n  trimtab plan --from"]);

    let mut command =
        home.command("run --apply --every 1s --config all.toml", &[VERBOSE, ("OTEL_BSP_SCHEDULE_DELAY", "100")]);
    let mut run = Killed(
        command.stdout(std::process::Stdio::null()).stderr(std::fs::File::create(&log).unwrap()).spawn().unwrap(),
    );
    eventually!("a refused notice", webhook.refused(), |refused| !refused.is_empty());
    let exported = || String::from_utf8_lossy(&traces.received()).contains("answered 503");
    eventually!("the trace of a failed attempt", exported(), |found| *found);
    run.0.kill().unwrap();
    run.0.wait().unwrap();
    assert_contains(
        &std::fs::read_to_string(&log).unwrap(),
        &[&with_userinfo(&webhook.url(), "***").replace("told", "***")],
    );

    check(0, "audit list");
    check(0, &format!("audit show {}", webhook.refused()[0]["subject"].as_str().unwrap()));
    assert_clean("traces", &traces.received());
    assert_contains(&String::from_utf8_lossy(&traces.received()), &["authorization: Basic dTpwbGFudGVk"]);
    assert!(assert_files_clean(&home.0.path().join("written")) >= 3);
    assert!(assert_files_clean(&nats.store(0)) > 17);

    let _ = rustls::crypto::ring::default_provider().install_default();
    let config = Config::load(Some(&home.0.path().join("all.toml"))).unwrap();
    assert_clean("Debug", format!("{config:?}").as_bytes());
}

/// Ends the process if the test fails.
struct Killed(std::process::Child);

impl Drop for Killed {
    fn drop(&mut self) {
        let _ = self.0.kill();
    }
}

#[test]
fn errors_about_bad_input_do_not_quote_secrets() {
    let (home, closed) = (Home::new(), Port::take().unwrap());
    let host = closed.address();
    let check = |code: i32, line: &str, env: &[(&str, &str)]| assert_clean(line, home.run(code, line, env).as_bytes());
    for userinfo in ["planted", "u:planted", "u:planted/x,planted@planted"] {
        check(1, &format!("plan --from nats://{userinfo}@{host}"), &[VERBOSE]);
        check(1, &format!("doctor --nats nats://{userinfo}@{host}:x"), &[]);
        check(2, &format!("plan --from zk://{userinfo}@{host}"), &[]);
        check(2, &format!("plan nats://{userinfo}@{host}"), &[]);
        check(2, &format!("run --http={userinfo}@{host}"), &[]);
        check(2, "config check", &[("OTEL_EXPORTER_OTLP_ENDPOINT", &format!("http://{userinfo} x@{host}:x"))]);
    }
    let seed = nkeys::KeyPair::new_user().seed().unwrap();
    for (variable, value) in
        [("NATS_NKEY", seed.clone()), ("NATS_CREDS", format!("-----BEGIN USER NKEY SEED-----\n{seed}"))]
    {
        let error = home.run(2, &format!("plan --from nats://{host}"), &[(variable, &value)]);
        assert!(error.contains("in place of a file name") && !error.contains(&seed), "{error}");
    }
    check(0, "config check", &[("OTEL_EXPORTER_OTLP_ENDPOINT", &format!("http://{host}/?key=planted"))]);
    check(0, "plan --help", &[("TRIMTAB_CONFIG", PLANTED), ("NATS_PASSWORD", PLANTED)]);
    for text in [
        "notify.webhook = \"https://host/planted",
        "notify.webhook = 'host/planted'",
        "notify.webhook = 'https://host:x/planted'",
        "notify = 'https://host/planted'",
        "pulsar.admin = 'http://u:planted/@host'",
    ] {
        home.write("bad.toml", text);
        check(2, "config check --config bad.toml", &[]);
    }
}

#[test]
fn pulsar_client_errors_do_not_quote_secrets() {
    use trimtab_targets::pulsar::{Admin, AdminOptions, Binary, BinaryOptions};
    let _ = rustls::crypto::ring::default_provider().install_default();
    let urls = vec!["htp://u:planted/@host".to_owned()];
    let admin = AdminOptions { urls: urls.clone(), ..AdminOptions::default() };
    let binary = BinaryOptions { urls, ..BinaryOptions::default() };
    let options = format!("{admin:?} {binary:?}");
    let errors = [Admin::new(admin).err().unwrap(), Binary::new(binary).err().unwrap()];
    assert_clean("options and errors", format!("{options} {errors:?}").as_bytes());
}

#[test]
fn control_characters_are_escaped() {
    let home = Home::new();
    for (code, line) in
        [(2, "plan --config a\u{1b}[2J\u{9b}"), (2, "a\u{9b}"), (1, "doctor --state-dir a\u{1b}[2J\u{9b}")]
    {
        let output = home.run(code, line, &[]);
        assert_contains(&output, &["\\u009b"]);
        assert!(!output.contains(|c: char| c.is_control() && c != '\n'), "{output:?}");
    }
}
