//! Shapes, variables, paths and input files, through the command line.

use std::io::Read;
use std::path::PathBuf;
use std::process::Command;

use serde_json::json;
use trimtab_tests::trimtab::{CommandOutput, binary, spawn_command};

const SNAPSHOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/data/pulsar/metadata-small.jsonl.gz");
const TOKEN: &str = "eyJhbGciOiJIUzI1NiJ9.e30.plantedSignature0123456789";

/// A home directory with `etc` and `work`. Commands run in `work`.
struct Home(tempfile::TempDir);

impl Home {
    fn new() -> Home {
        let home = Home(tempfile::tempdir().unwrap());
        ["etc", "work"].iter().for_each(|name| std::fs::create_dir(home.path(name)).unwrap());
        home
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.path(name), text).unwrap();
    }

    fn shell(&self, line: &str) -> CommandOutput {
        let mut shell = Command::new("bash");
        shell.args(["-c", line]).current_dir(self.path("work")).env_clear().env("HOME", self.0.path());
        shell.env("T", binary()).env("SNAPSHOT", SNAPSHOT).stdin(std::process::Stdio::null());
        spawn_command(shell).wait()
    }

    fn check(&self, variables: &str, config: &str) -> CommandOutput {
        self.write("etc/t.toml", config);
        self.shell(&format!("{variables} $T config check --config ~/etc/t.toml"))
    }
}

#[track_caller]
fn assert_mentions(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "expected {parts:?} in {text}");
}

#[test]
fn error_gives_file_line_key_and_example() {
    let home = Home::new();
    for (config, key, example) in [
        ("[[rules]]\nprotect = ['a/b']", "rules[0].protect", "above the first table"),
        ("[caps]\nprotect = ['a/b']", "caps.protect", "above the first table"),
        ("[[rules]]\nprotect = {}", "rules[0].protect", "by = "),
        ("[[rules]]\noverride = 2", "rules[0].override", "override = true"),
        ("[[rules]]\nmatch = 'a/*'", "rules[0].match", "match = ["),
        ("[[rules]]\nttl = 30d", "ttl", "\"30d\""),
        ("[[rules]]\nttl = 0", "rules[0].ttl", "action = \"keep\""),
        ("[[rules]]\nttl = '500ms'", "rules[0].ttl", "ttl = \"1s\""),
        ("protect = [\n 1.10 ]", "protect[0]", "protect = ["),
        ("\ncaps = [1]", "caps", "[caps]"),
        ("\n[rules]", "rules", "[[rules]]"),
        ("\nmode = { apply = true }", "mode", "\"dry-run\""),
        ("[caps]\nmax_acts = '5'", "caps.max_acts", "max_acts = 5"),
        ("[caps]\nmax_acts = -1", "caps.max_acts", "max_acts = 5"),
        ("[caps]\nmax_bytes = 1.6", "caps.max_bytes", "10GiB"),
        ("[caps]\nmax_bytes = 'off'", "caps.max_bytes", "10GiB"),
        ("[caps]\nmax_share = true", "caps.max_share", "0.5"),
        ("[caps]\nmax_share = 50", "caps.max_share", "0 to 1"),
        ("\nstate_dir = '~other/x'", "state_dir", "~/path"),
        ("[targets.a]\nrules = [{ ttl = 0 }]\nsystem = 'pulsar'", "targets.a: rules[0].ttl", "keep"),
    ] {
        let place = format!("{} line 2: ", home.path("etc/t.toml").display());
        assert_mentions(&home.check("", config).exits(2).err, &[&place, key, example]);
    }
    assert_mentions(&home.check("", "every = 0\n[[rules]]\nsize = 0").exits(0).err, &["every = 0", "size = 0"]);
}

#[test]
fn misplaced_secret_is_not_printed() {
    let home = Home::new();
    let keys = "pulsar.token pulsar.token_file pulsar.oauth2.credentials_file console.tokens_file keys.seed_file mode every nats";
    let mut outputs: Vec<_> = keys.split(' ').map(|key| home.check("", &format!("{key} = '{TOKEN}'"))).collect();
    outputs.push(home.check("", &format!("pulsar.token_file = {TOKEN}")));
    outputs.push(home.check(&format!("TRIMTAB_TOKEN={TOKEN}"), ""));
    outputs.push(home.shell(&format!("$T keys public {TOKEN}")));
    outputs.push(home.shell(&format!("$T doctor --token-file {TOKEN}")));
    outputs.iter().for_each(|output| assert!(!format!("{output:?}").contains("planted"), "{output:?}"));
}

#[test]
fn variable_takes_effect_or_is_named() {
    let home = Home::new();
    let variables = "TRIMTAB_PROTECT='b/{x,y}, c/**' TRIMTAB_NATS__USER=007 TRIMTAB_NATS__CREATE=0";
    let set = home.check(variables, "protect = ['a/**']").exits(0).json();
    assert_eq!(set["protect"], json!(["a/**", "b/{x,y}", "c/**"]));
    assert_eq!((&set["nats"]["user"], &set["nats"]["create"]), (&json!("007"), &json!(false)));
    assert_mentions(&home.check("TRIMTAB_PROTECT=c/d", "").exits(0).out, &["DLQ", "c/d"]);
    let set = home.check("TRIMTAB_TARGETS__EU_1__CAPS__MAX_ACTS=3", "targets.eu-1.system = 'pulsar'").exits(0).json();
    assert_eq!(set["targets"]["eu-1"]["caps"]["max_acts"], 3);

    for name in "CAPS_MAX_ACTS MAX_ACTS PROTCT EXCLUDE DRY_RUN RULES mode A__B CAPS__MAX_ACTS".split(' ') {
        let name = format!("TRIMTAB_{name}");
        assert_mentions(&home.check(&format!("{name}=apply"), "").exits(2).err, &[&name]);
    }
    for name in "VERSION IMAGE NATS_STORE ADMIN_NKEY DECIDER_KEY PORT".split(' ') {
        let name = format!("TRIMTAB_{name}");
        assert_eq!(home.check(&format!("{name}=1"), "").exits(0).err.matches(&name).count(), 1);
    }
    let links = "SERVICE_HOST=h NATS_SERVICE_PORT_CLIENT=1 NATS_PORT=tcp://h:1 CONSOLE_PORT_80_TCP_ADDR=h";
    assert_eq!(home.check(&format!("TRIMTAB_{}", links.replace(' ', " TRIMTAB_")), "").exits(0).err, "");
}

#[test]
fn paths_start_at_the_file_or_at_home() {
    let home = Home::new();
    let set = home.check("TRIMTAB_NATS__CA_FILE=ca", "state_dir = '~/s'\nnats.token_file = 't'").exits(0).json();
    let found = json!([set["state_dir"], set["nats"]["token_file"], set["nats"]["ca_file"]]);
    assert_eq!(found, json!(["s", "etc/t", "work/ca"].map(|name| home.path(name))));
}

#[test]
fn state_in_the_former_place_is_used_and_two_states_are_refused() {
    for (written, current) in [("state", "~/etc/state"), ("~/state", "~/state")] {
        let home = Home::new();
        home.write("etc/t.toml", &format!("state_dir = '{written}'"));
        let protect = |flags: &str| home.shell(&format!("$T protect --config ~/etc/t.toml {flags}"));
        let _ = protect(&format!("acme/old --by legal --state-dir './{written}'")).exits(0);
        let (listed, former) = (protect("--list").exits(0), format!("work/{written}"));
        assert_mentions(&listed.out, &["acme/old"]);
        assert_mentions(&listed.err, &["warning", &former]);
        let _ = protect(&format!("acme/new --by legal --state-dir {current}")).exits(0);
        assert_mentions(&protect("--list").exits(2).err, &[&former, &current[1..]]);
        assert_mentions(&home.shell("cd ../etc; $T protect --list --config t.toml").exits(0).out, &["acme/new"]);
    }
}

#[test]
fn inputs_accept_a_pipe_with_a_byte_order_mark() {
    let home = Home::new();
    let mut snapshot = String::new();
    flate2::read::GzDecoder::new(std::fs::File::open(SNAPSHOT).unwrap()).read_to_string(&mut snapshot).unwrap();
    home.write("work/snapshot", &snapshot);
    home.write("work/config", "protect = ['acme/week']");
    home.write("work/broker", "defaultRetentionTimeInMinutes=7");
    home.write("work/client", "webServiceUrl=http://broker:8080");
    home.write("work/policies", r#"{"persistent://acme/tpol/long": {"retention": [-1, -1]}}"#);
    let _ = home.shell("$T keys new seed && $T protect a/b --by me --state-dir s && cat s/audit/*.jsonl >log").exits(0);
    for (line, field) in [
        ("config check --config {config} --broker-conf {broker} --client-conf {client}", None),
        ("keys public {seed}", None),
        ("audit verify --output json --file {log}", Some("head")),
        ("plan --output json --now 2026-11-30 --snapshot {snapshot} --topic-policies {policies}", Some("totals")),
    ] {
        let run = |open, close| {
            let ended = home.shell(&format!("$T {}", line.replace('{', open).replace('}', close))).exits(0);
            match field {
                Some("totals") => ended.json()["totals"]["proposed"].take(),
                Some(field) => ended.json()[field].take(),
                None => ended.out.into(),
            }
        };
        assert_eq!(run("<(printf '\u{feff}'; cat ", ")"), run("", ""), "{line}");
    }
}

#[test]
fn configuration_from_a_failed_command_is_refused() {
    assert_mentions(&Home::new().shell("$T config check --config <(false)").exits(2).err, &["is empty"]);
}

#[test]
fn oversized_input_is_refused() {
    let home = Home::new();
    std::fs::File::create(home.path("work/big")).unwrap().set_len(3 << 30).unwrap();
    for line in [
        "config check --config",
        "config check --broker-conf",
        "keys public",
        "recover --properties",
        "audit verify --file",
        "plan --snapshot $SNAPSHOT --topic-policies",
    ] {
        let ended = home.shell(&format!("$T {line} big 2>&1"));
        assert!(matches!(ended.code, 1 | 2) && ended.out.contains("limit of"), "{line}: {ended:?}");
    }
    for glob in ["a*".repeat(100_000), "{a,".repeat(300) + &"}".repeat(300), "{a,".repeat(100_000)] {
        for key in ["protect", "[[rules]]\nmatch", "[[rules]]\nsubscription"] {
            assert_mentions(&home.check("", &format!("{key} = ['{glob}']")).exits(2).err, &["line", "too large"]);
        }
    }
}

#[test]
fn topic_policy_that_would_be_dropped_is_named() {
    let home = Home::new();
    let plan = |topics: &[&str]| {
        let entry = |(at, topic)| format!(r#""persistent://acme/{topic}": {{"ttl": {at}}}"#);
        home.write("work/p", &format!("{{{}}}", topics.iter().enumerate().map(entry).collect::<Vec<_>>().join(",")));
        home.shell("$T plan --snapshot $SNAPSHOT --topic-policies p")
    };
    let warned = plan(&["tpol/long", "parts/p", "tpol/long ", "tpol/*", "tpl/long"]).exits(0).err;
    assert_mentions(&warned, &["tpol/long \"", "tpol/*", "tpl/long"]);
    assert_eq!(warned.matches("topic policies: ").count(), 3, "{warned}");
    for repeated in [["tpol/long", "tpol/long"], ["parts/p", "parts/p-partition-0"]] {
        assert_mentions(&plan(&repeated).exits(2).err, &[repeated[1]]);
    }
}
