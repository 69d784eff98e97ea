//! Dates, sizes, durations, properties files and snapshots, as an operator passes them to the command line.

use std::io::Read;
use std::time::Duration;

use clap::Parser;
use serde_json::{Value, json};
use trimtab::cli::{Args, Command};
use trimtab_tests::trimtab::{CommandOutput, spawn};

const PULSAR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/data/pulsar/metadata-small.jsonl.gz");
/// Contains the regions `local` and `remote`.
const HEDWIG: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/data/hedwig/metadata-small.jsonl.gz");

struct Fixture(tempfile::TempDir);

impl Fixture {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) -> String {
        let path = self.0.path().join(name);
        std::fs::write(&path, content).unwrap();
        path.display().to_string()
    }

    fn run(&self, config: &str, args: &[&str], env: &[(&str, &str)]) -> CommandOutput {
        let config = self.write("trimtab.toml", config);
        spawn(self.0.path(), &[args, &["--config", &config, "--output", "json"]].concat(), env).wait()
    }
}

fn check(config: &str) -> CommandOutput {
    Fixture::new().run(config, &["config", "check"], &[])
}

fn plan(config: &str, snapshot: &str) -> CommandOutput {
    Fixture::new().run(config, &["plan", "--snapshot", snapshot, "--now", "2026-11-29T21:02:04Z"], &[])
}

#[test]
fn every_duration_key_accepts_upper_case_and_iso_8601() {
    let keys = "every = @\ndecision_valid = @\nfollow.interval = @\nhedwig.settle = @\njetstream.probe = @\n\
        bookkeeper = { min_age = @, grace = @, gc_wait = @ }\nlimits = { broker_timeout = @, settle = @ }\n\
        caps.max_clock_skew = @\n[[rules]]\nretention = @\nttl = @\n\
        [[rules]]\nsubscription = ['*']\nstale_after = @\ngrace = @\n";
    let fixture = Fixture::new();
    let effective = |value| fixture.run(&keys.replace('@', value), &["config", "check"], &[]).exits(0).json();
    assert_eq!(effective("'5S'"), effective("'5s'"));
    assert_eq!(effective("'PT5S'"), effective("'5s'"));
}

#[test]
fn file_and_environment_accept_units() {
    for (section, key, text, expected) in [
        ("caps", "max_bytes", "100GiB", json!(100_u64 << 30)),
        ("caps", "max_clock_skew", "P30D", json!("30days")),
        ("pulsar", "default_retention_mib", "2Gi", json!(2048)),
        ("pulsar", "default_retention_mib", "-1", json!(-1)),
        ("pulsar", "default_retention_minutes", "1D", json!(1440)),
        ("pulsar", "default_subscription_expiration_minutes", "2h", json!(120)),
        ("pulsar", "default_ttl_s", "1h", json!(3600)),
        ("pulsar", "default_offload_deletion_lag_ms", "PT2S", json!(2000)),
    ] {
        assert_eq!(check(&format!("{section}.{key} = '{text}'")).exits(0).json()[section][key], expected);
        let variable = format!("TRIMTAB_{section}__{key}").to_uppercase();
        let ended = Fixture::new().run("", &["config", "check"], &[(&variable, text)]);
        assert_eq!(ended.exits(0).json()[section][key], expected, "{variable}");
    }
}

#[test]
fn plain_numbers_keep_their_meaning() {
    for (text, bytes) in [("1e3", 1000), ("'+5'", 5), ("'18446744073709551615'", u64::MAX)] {
        assert_eq!(check(&format!("caps.max_bytes = {text}")).exits(0).json()["caps"]["max_bytes"], bytes);
    }
    assert_eq!(check("[[rules]]\ngrace = 0").exits(0).json()["rules"][0]["grace"], "0s");
}

#[test]
fn protection_until_a_date_lasts_through_that_day_in_every_time_zone() {
    let end: jiff::Timestamp = "2130-07-01T00:00:00-12:00".parse().unwrap();
    for until in ["2130-06-30", "'2130-06-30'", "2130-07-01T12:00:00Z"] {
        let config = check(&format!("[[rules]]\nprotect = {{ by = 'legal', until = {until} }}")).exits(0).json();
        assert_eq!(config["rules"][0]["protect"]["until"], end.to_string());
    }
    let fixture = Fixture::new();
    let protect = ["protect", "persistent://acme/orders/paid", "--by", "legal", "--until", "2130-06-30"];
    let _ = fixture.run("", &protect, &[]).exits(0);
    let listed = fixture.run("", &["protect", "--list"], &[]).exits(0).json();
    assert_eq!(listed["protected"][0]["until_ms"], end.as_millisecond());
}

#[test]
fn ambiguous_value_is_refused_with_key_and_example() {
    for (config, key, example) in [
        ("caps.max_bytes = '10G'", "max_bytes", "10GiB"),
        ("caps.max_bytes = -1", "max_bytes", "10MiB"),
        ("every = '1H30M'", "every", "30min"),
        ("pulsar.default_retention_minutes = '90s'", "default_retention_minutes", "such as 2"),
        ("[[rules]]\nsize = '1,500MB'", "size", "1.5GB"),
        ("[[rules]]\nretention = 30", "retention", "30d"),
        ("[[rules]]\nprotect = { by = 'a', until = '01/02/2030' }", "until", "2030-06-30"),
        ("[[rules]]\nprotect = { by = 'a', until = 2030-01-02T08:00:00 }", "until", "2030-01-02T08:00:00Z"),
    ] {
        let error = check(config).exits(2).err;
        assert!(error.contains(key) && error.contains(example), "{config}: {error}");
    }
}

#[test]
fn flags_accept_the_same_spellings() {
    let parse = |line: &str| {
        let args = std::iter::once("trimtab").chain(line.split(' '));
        Args::try_parse_from(args).unwrap_or_else(|error| panic!("{line}: {error}")).command
    };
    let minutes = |count: u64| Some(Duration::from_secs(count * 60));
    let midnight: jiff::Timestamp = "2030-06-30T00:00:00Z".parse().unwrap();

    let Command::Run(run) = parse("run --every 30D") else { unreachable!() };
    assert_eq!(run.every, minutes(30 * 24 * 60));
    let Command::Console(console) = parse("console --every P30D") else { unreachable!() };
    assert_eq!(console.every, minutes(30 * 24 * 60));
    let Command::Scanner(scanner) = parse("scanner --every P1D --exit-when-idle PT5M") else { unreachable!() };
    assert_eq!((scanner.every, scanner.exit_when_idle), (minutes(24 * 60), minutes(5)));
    let Command::Plan(plan) = parse("plan --now 2030-06-30") else { unreachable!() };
    assert_eq!(plan.now.map(|now| now.0), Some(midnight.as_millisecond()));
    let Command::Recover(recover) = parse("recover dir --now 2030-06-30 --max-interval PT10M") else { unreachable!() };
    assert_eq!((recover.now, recover.max_interval), (Some(midnight), minutes(10)));

    // The type of this subcommand is private.
    let nats = trimtab::cli::command().try_get_matches_from(["trimtab", "nats", "bury", "--every", "1H"]).unwrap();
    let bury = nats.subcommand_matches("nats").and_then(|nats| nats.subcommand_matches("bury")).unwrap();
    assert_eq!(bury.get_one("every").copied(), minutes(60));
}

#[test]
fn recover_settings_accept_units() {
    let logs = tempfile::tempdir().unwrap();
    let recover = |flag, value| Fixture::new().run("", &["recover", logs.path().to_str().unwrap(), flag, value], &[]);
    let _ = recover("--topic", "t:segment.index.bytes=10Mi").exits(0);
    let _ = recover("--default", "producer.id.expiration.ms=7D").exits(0);
    let error = recover("--default", "index.interval.bytes=4K").exits(2).err;
    assert!(error.contains("index.interval.bytes") && error.contains("4KiB"), "{error}");
}

#[test]
fn broker_conf_is_read_as_java_properties() {
    let fixture = Fixture::new();
    let text = b"\xef\xbb\xbfdefaultRetentionTimeInMinutes -1\r# caf\xe9\r\nmetadataStoreUrl=zk\\:host\\:2181\n\
        additionalSystemCursorNames=a,\\\n  \\u0062\n";
    let file = fixture.write("broker.conf", text);
    let config = fixture.run("", &["config", "check", "--broker-conf", &file], &[]).exits(0).json();
    assert_eq!(config["pulsar"]["default_retention_minutes"], -1);
    assert_eq!(config["pulsar"]["metadata"], "zk://host:2181");
    assert_eq!(config["pulsar"]["system_cursors"], json!(["a", "b"]));
}

#[test]
fn utf_16_broker_conf_is_refused() {
    let fixture = Fixture::new();
    let text = "\u{feff}defaultRetentionTimeInMinutes=-1\n".encode_utf16().flat_map(u16::to_le_bytes);
    let file = fixture.write("broker.conf", text.collect::<Vec<_>>());
    let error = fixture.run("", &["config", "check", "--broker-conf", &file], &[]).exits(2).err;
    assert!(error.contains("UTF-16"), "{error}");
}

fn hedwig_without(path: &str) -> String {
    let mut text = String::new();
    flate2::read::GzDecoder::new(std::fs::File::open(HEDWIG).unwrap()).read_to_string(&mut text).unwrap();
    text.split_inclusive('\n').filter(|line| !line.contains(path)).collect()
}

#[test]
fn snapshot_selects_its_system_and_only_region() {
    let local = hedwig_without("/hedwig/remote");
    let fixture = Fixture::new();
    let local = fixture.write("local.jsonl", local);
    let subjects = |settings: &str, file: &str| -> Vec<Value> {
        let rule = "[[rules]]\nmatch = ['**']\nsubscription = ['**']\nstale_after = '30d'\ntrust = 'field'";
        let plan = plan(&format!("{settings}\n{rule}"), file).json();
        plan["items"].as_array().unwrap().iter().map(|item| item["subject"].clone()).collect()
    };
    let expected = subjects("system = 'hedwig'\nhedwig.region = 'local'", HEDWIG);
    assert!(!expected.is_empty());
    assert_eq!(subjects("", HEDWIG), expected, "only one region has hubs");
    assert_eq!(subjects("", &local), expected);
    assert_eq!(subjects("system = 'hedwig'", &local), expected);
    assert_eq!(subjects("hedwig.region = 'local'", HEDWIG), expected);
}

#[test]
fn snapshot_with_several_regions_or_of_another_system_is_refused() {
    let fixture = Fixture::new();
    let no_hubs = fixture.write("no-hubs.jsonl", hedwig_without("/hosts/"));
    for (config, file, hint) in [
        ("", no_hubs.as_str(), "local, remote"),
        ("hedwig.region = 'east'", HEDWIG, "east"),
        ("system = 'bookkeeper'", HEDWIG, "system = \"hedwig\""),
        ("system = 'hedwig'", PULSAR, "system = \"pulsar\""),
        ("system = 'jetstream'", PULSAR, "system = \"pulsar\""),
    ] {
        let error = plan(config, file).exits(2).err;
        assert!(error.contains(file) && error.contains(hint), "{config}: {error}");
    }
}
