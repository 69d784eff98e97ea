//! The deployment files: docker-compose.yml (validated by Compose itself), the Kubernetes manifests and the systemd
//! units.

mod kafka;
mod kubernetes;
mod systemd;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::Value;
use trimtab_tests::cache;

fn file() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../docker-compose.yml")
}

fn compose(file: &Path, args: &[&str]) -> Output {
    let mut command = Command::new(cache::docker_compose().unwrap());
    command.arg("-f").arg(file).args(args).env_remove("COMPOSE_PROFILES").output().unwrap()
}

fn services() -> Vec<(String, Value)> {
    // Compose checks references of a service only if its profile is enabled.
    let out = compose(&file(), &["--profile", "*", "config", "--format", "json"]);
    assert!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
    let all: Value = serde_json::from_slice(&out.stdout).unwrap();
    all["services"].as_object().unwrap().iter().map(|(k, v)| (k.clone(), v.clone())).collect()
}

#[test]
#[ignore = "needs python3 with pip"]
fn compose_accepts_the_file_under_every_profile() {
    for profiles in [&[][..], &["*"], &["roles"], &["pulsar"], &["kafka"], &["hedwig"], &["jaeger"]] {
        let mut args: Vec<&str> = profiles.iter().flat_map(|p| ["--profile", p]).collect();
        args.extend(["config", "--quiet"]);
        let out = compose(&file(), &args);
        assert!(out.status.success(), "{profiles:?}: {}", String::from_utf8_lossy(&out.stderr));
        assert!(out.stderr.is_empty(), "{profiles:?}: {}", String::from_utf8_lossy(&out.stderr));
    }
    let out = compose(&file(), &["config", "--services"]);
    let mut started: Vec<_> = std::str::from_utf8(&out.stdout).unwrap().lines().collect();
    started.sort_unstable();
    assert_eq!(started, ["nats", "trimtab"], "what runs without a profile");
}

#[test]
#[ignore = "needs python3 with pip"]
fn compose_rejects_invalid_files() {
    let directory = tempfile::tempdir().unwrap();
    let broken = directory.path().join("docker-compose.yml");
    for invalid in [
        "services: { a: { image: a, no-such-key: 1 } }",
        "services: { a: { image: a, depends_on: [b] } }",
        "services: { a: { image: a, profiles: [p], depends_on: [b] } }",
    ] {
        std::fs::write(&broken, invalid).unwrap();
        let out = compose(&broken, &["--profile", "*", "config", "--quiet"]);
        assert!(!out.status.success(), "{invalid}");
    }
}

#[test]
#[ignore = "needs python3 with pip"]
fn services_are_pinned_health_checked_and_bound_to_loopback() {
    for (name, service) in services() {
        let image = service["image"].as_str().unwrap();
        if image == "trimtab" {
            assert_eq!(service["build"]["dockerfile"], "Containerfile", "{name}");
            assert_eq!(service["read_only"], true, "{name}");
            assert_eq!(service["tmpfs"][0], "/tmp", "{name}");
        } else {
            if image.starts_with("trimtab-hedwig:") {
                let context = service["build"]["context"].as_str().unwrap();
                assert!(Path::new(context).join("Containerfile").exists(), "{name}: {context}");
            }
            let (_, tag) = image.rsplit_once(':').unwrap_or_else(|| panic!("{name} has no tag"));
            assert!(tag.starts_with(|c: char| c.is_ascii_digit()), "{name}: {image}");
        }
        // 2 services run to completion, and the Jaeger image has no tool for a health check.
        if !["pulsar-init", "copy-trimtab", "jaeger"].contains(&name.as_str()) {
            assert!(service["healthcheck"]["test"].is_array(), "{name} has no health check");
        }
        for port in service["ports"].as_array().into_iter().flatten() {
            assert_eq!(port["host_ip"], "127.0.0.1", "{name}: {port}");
        }
        for (on, how) in service["depends_on"].as_object().into_iter().flatten() {
            assert_ne!(how["condition"], "service_started", "{name} does not wait until {on} is ready");
        }
    }
}

/// The hubs run the tested Hedwig version, each service waits for its dependencies, and trimtab scans the hubs' region.
#[test]
#[ignore = "needs python3 with pip"]
fn hedwig_services_match_the_trimtab_configuration() {
    let all: BTreeMap<String, Value> = services().into_iter().collect();
    let directory = file().with_file_name("deploy");
    let version = |pom: &str| {
        let text = std::fs::read_to_string(pom).unwrap();
        assert!(text.contains("<artifactId>hedwig-server</artifactId>"), "{pom}");
        text.contains("4.3.2")
    };
    let rig = Path::new(env!("CARGO_MANIFEST_DIR")).join("harness/java/hedwig/pom.xml");
    assert!(version(directory.join("hedwig/pom.xml").to_str().unwrap()) && version(rig.to_str().unwrap()));
    for (name, needs) in [
        ("hedwig-bookie", "hedwig-zookeeper"),
        ("hedwig-hub1", "hedwig-bookie"),
        ("hedwig-hub2", "hedwig-bookie"),
        ("trimtab-hedwig", "hedwig-hub1"),
        ("trimtab-hedwig", "hedwig-hub2"),
    ] {
        assert_eq!(all[name]["depends_on"][needs]["condition"], "service_healthy", "{name}");
        assert_eq!(all[name]["profiles"], serde_json::json!(["hedwig"]), "{name}");
    }
    let config = trimtab::config::Config::load(Some(&directory.join("compose/hedwig.toml"))).unwrap();
    let hub = &all["hedwig-hub1"]["environment"];
    assert_eq!(hub["REGION"].as_str(), Some(config.hedwig.region.as_str()));
    assert_eq!(Some(format!("zk://{}", hub["ZOOKEEPER"].as_str().unwrap())), config.hedwig.metadata);
    let start = directory.join("hedwig/start");
    let checked = Command::new("sh").arg("-n").arg(&start).output().unwrap();
    assert!(checked.status.success(), "{}", String::from_utf8_lossy(&checked.stderr));
    for part in ["zookeeper", "bookie", "hub"] {
        assert!(all.values().any(|service| service["command"] == serde_json::json!([part])), "{part}");
    }
}

#[test]
fn nats_syncs_every_write_and_trimtab_defaults_to_dry_run() {
    let text = std::fs::read_to_string(file()).unwrap();
    assert!(text.contains("sync_interval: always"));
    assert!(text.contains("TRIMTAB_MODE: ${TRIMTAB_MODE:-dry-run}"));
    let mut settings = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    assert!(settings.all(|line| !line.contains("password")), "no secrets in the file");
}

#[test]
fn compose_configuration_file_is_valid() {
    let file = file().with_file_name("deploy").join("compose/trimtab.toml");
    let config = trimtab::config::Config::load(Some(&file)).unwrap();
    assert_eq!(config.mode, trimtab::config::RunMode::DryRun);
    assert!(config.nats.url.is_some() && config.pulsar.metadata.is_some());
}

mod soak {
    use super::*;

    /// Kills a real broker that has the Compose settings, recovers its log directory and restarts it.
    #[test]
    #[ignore = "needs Kafka, python3 with pip"]
    fn a_broker_with_compose_settings_is_recovered_before_it_starts() {
        use trimtab_tests::kafka::KafkaRig;
        let properties = kafka::recipe("server.properties");
        let mut builder = KafkaRig::builder();
        // The rig supplies its own addresses and directories.
        let own = ["listener", "advertised", "controller.", "inter.broker", "log.dirs", "#"];
        for line in properties.lines().filter(|line| !own.iter().any(|prefix| line.starts_with(prefix))) {
            builder = builder.setting(line);
        }
        let mut rig = builder.start().unwrap();
        let mut client = rig.client().unwrap();
        client.run("create t 2").unwrap();
        client.run("fill t 2 none 1000000 500 8192 1").unwrap();
        rig.kill9().unwrap();
        let directory = tempfile::tempdir().unwrap();
        let own = directory.path().join("server.properties");
        let dir = rig.log_dir().display().to_string();
        std::fs::write(&own, properties.replace("/var/lib/kafka/data/logs", &dir)).unwrap();
        let own = own.display().to_string();
        let ended = trimtab_tests::trimtab::run(directory.path(), &["recover", "--properties", &own]).exits(0);
        assert!(ended.out.contains(&format!("{dir}: recovered")), "{ended:?}");
        rig.start().unwrap();
        let log = std::fs::read_to_string(rig.log()).unwrap();
        assert!(log.contains("Skipping recovery of "), "{log}");
    }
}
