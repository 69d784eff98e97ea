//! The recipes in `deploy/kafka`. Their command lines run in a directory that stands for the root of the file system.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::Deserialize;
use serde_json::Value;
use trimtab_tests::doc_commands::{blocks, read};
use trimtab_tests::trimtab::{CommandOutput, binary, spawn_command};

use super::kubernetes::{schema, schema_errors};

/// The command of the apache/kafka image, and the file from which it generates the broker's properties.
const IMAGE_COMMAND: &str = "/etc/kafka/docker/run";
const IMAGE_PROPERTIES: &str = "/mnt/shared/config/server.properties";
/// The exit code of the stand-in broker.
const BROKER_RAN: i32 = 42;

pub(super) fn recipe(name: &str) -> String {
    read(&format!("deploy/kafka/{name}"))
}

fn words(list: &Value) -> Vec<&str> {
    list.as_array().unwrap().iter().map(|word| word.as_str().unwrap()).collect()
}

fn find<'a>(list: &'a Value, key: &str, value: &str) -> &'a Value {
    list.as_array().unwrap().iter().find(|one| one[key] == value).unwrap_or_else(|| panic!("no {value} in {list}"))
}

struct Root(tempfile::TempDir);

impl Root {
    fn new() -> Root {
        Root(tempfile::tempdir().unwrap())
    }

    /// Moves the absolute path in `text`, which may follow a `=`, below this root.
    fn relocate(&self, text: &str) -> String {
        let root = self.0.path().display();
        if text.starts_with('/') { format!("{root}{text}") } else { text.replace("=/", &format!("={root}/")) }
    }

    /// Also creates the parent directory.
    fn path(&self, path: &str) -> PathBuf {
        let path = PathBuf::from(self.relocate(path));
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        path
    }

    fn mount(&self, volume: &Value, target: &Value) {
        let (volume, target) = (self.path(&format!("/volumes/{}", volume.as_str().unwrap())), target.as_str().unwrap());
        fs::create_dir_all(&volume).unwrap();
        if !self.path(target).exists() {
            symlink(&volume, self.path(target)).unwrap();
        }
        assert_eq!(fs::read_link(self.path(target)).unwrap(), volume);
    }

    fn run(&self, program: &Path, args: &[&str]) -> CommandOutput {
        let mut command = Command::new(program);
        command.args(args.iter().map(|word| self.relocate(word))).env_clear();
        spawn_command(command).wait()
    }

    /// Starts `command` with a new volume, after a crash, and with unusable properties. The broker must run each time.
    fn check_starts(&self, command: &[&str], broker: &str, file: &str, properties: &str) {
        fs::write(self.path(broker), format!("#!/bin/sh\nexit {BROKER_RAN}\n")).unwrap();
        fs::set_permissions(self.path(broker), fs::Permissions::from_mode(0o755)).unwrap();
        let properties = self.relocate(properties);
        fs::write(self.path(file), &properties).unwrap();
        let start = || self.run(&self.path(command[0]), &command[1..]).exits(BROKER_RAN);
        let ended = start();
        assert!(ended.out.contains("nothing to do"), "{ended:?}");

        let dir = trimtab_recovery::Properties::parse(&properties).log_dirs().remove(0);
        fs::create_dir_all(dir.join("t-0")).unwrap();
        fs::write(dir.join("meta.properties"), "version=1\nnode.id=1\ncluster.id=c\n").unwrap();
        fs::write(dir.join("t-0/00000000000000000000.log"), "a torn batch").unwrap();
        let ended = start();
        assert!(ended.out.contains(": recovered") && dir.join(".kafka_cleanshutdown").exists(), "{ended:?}");

        fs::remove_file(self.path(file)).unwrap();
        let ended = start();
        assert!(ended.err.contains("starting the broker anyway"), "{ended:?}");
    }
}

#[test]
fn systemd_drop_in_recovers_and_starts_the_broker() {
    let (root, text) = (Root::new(), recipe("recover.conf"));
    let joined = text.replace("\\\n", " ");
    let line = joined.lines().filter_map(|line| line.strip_prefix("ExecStart=")).next_back().unwrap();
    let command: Vec<&str> = line.split_whitespace().collect();
    let [.., broker, file] = command[..] else { panic!("{line}") };
    symlink(binary(), root.path(command[0])).unwrap();
    root.path("/var/lib/kafka/data");
    root.check_starts(&command, broker, file, "log.dirs=/var/lib/kafka/data\n");

    if Command::new("systemd-analyze").arg("--version").output().is_err() {
        eprintln!("skipped: systemd-analyze is not installed");
        return;
    }
    let unit = root.path("/units/kafka.service");
    fs::write(&unit, "[Service]\nExecStart=/no/such/broker\n").unwrap();
    fs::write(root.path("/units/kafka.service.d/recover.conf"), text.replace(command[0], "/bin/true")).unwrap();
    let verified = Command::new("systemd-analyze").args(["verify", "--man=no"]).arg(unit).output().unwrap();
    assert!(verified.status.success() && verified.stderr.is_empty(), "{}", String::from_utf8_lossy(&verified.stderr));
}

#[test]
fn kubernetes_pod_recovers_and_starts_the_broker() {
    let text = recipe("kubernetes.yaml");
    let documents = serde_yaml_ng::Deserializer::from_str(&text).map(|one| Value::deserialize(one).unwrap());
    let documents = Value::Array(documents.collect());
    let mut schema = schema();
    // Unlike trimtab's image, Kafka's writes to its root file system.
    let read_only = "/$defs/container/properties/securityContext/properties/readOnlyRootFilesystem";
    *schema.pointer_mut(read_only).unwrap() = serde_json::json!({ "type": "boolean" });
    for document in documents.as_array().unwrap() {
        assert_eq!(schema_errors(&schema, document), Vec::<String>::new());
    }
    let pod = &find(&documents, "kind", "StatefulSet")["spec"]["template"]["spec"];
    let (copy, kafka, root) = (&pod["initContainers"][0], &pod["containers"][0], Root::new());
    for mount in [copy, kafka].iter().flat_map(|container| container["volumeMounts"].as_array().unwrap()) {
        root.mount(&mount["name"], &mount["mountPath"]);
    }
    let _ = root.run(binary(), &words(&copy["args"])).exits(0);
    let config = find(&documents, "kind", "ConfigMap");
    assert_eq!(find(&pod["volumes"], "name", "config")["configMap"]["name"], config["metadata"]["name"]);
    let mounted = find(&kafka["volumeMounts"], "name", "config")["mountPath"].as_str().unwrap();
    assert_eq!(format!("{mounted}/server.properties"), IMAGE_PROPERTIES);
    let command = [words(&kafka["command"]), words(&kafka["args"])].concat();
    root.check_starts(&command, IMAGE_COMMAND, IMAGE_PROPERTIES, config["data"]["server.properties"].as_str().unwrap());

    let limit = command.iter().find_map(|word| word.strip_prefix("--max-interval=")).unwrap();
    let probe = |key: &str| kafka["startupProbe"][key].as_u64().unwrap();
    let limit = trimtab_runtime::values::parse_duration(limit).unwrap();
    assert!(probe("periodSeconds") * probe("failureThreshold") >= 2 * limit.as_secs());

    // The properties are missing by now, which the documented init container must survive.
    let (_, documented) = blocks(&read("docs/kafka-start.md"), "yaml").remove(0);
    let documented: Value = serde_yaml_ng::from_str(&documented).unwrap();
    let ended = root.run(binary(), &words(&documented["initContainers"][0]["args"])).exits(0);
    assert!(ended.err.contains(IMAGE_PROPERTIES), "{ended:?}");
}

#[test]
#[ignore = "needs python3 with pip"]
fn compose_service_recovers_and_starts_the_broker() {
    for file in [super::file().with_file_name("deploy/kafka/compose.yaml"), super::file()] {
        let out = super::compose(&file, &["--profile", "*", "config", "--format", "json"]);
        assert!(out.status.success() && out.stderr.is_empty(), "{}", String::from_utf8_lossy(&out.stderr));
        let all: Value = serde_json::from_slice(&out.stdout).unwrap();
        let (copy, kafka, root) = (&all["services"]["copy-trimtab"], &all["services"]["kafka"], Root::new());
        assert!(Path::new(copy["build"]["context"].as_str().unwrap()).join("Containerfile").exists(), "{copy}");
        assert_eq!(kafka["depends_on"]["copy-trimtab"]["condition"], "service_completed_successfully");
        assert_eq!(kafka["restart"], "unless-stopped");
        for mount in [copy, kafka].iter().flat_map(|service| service["volumes"].as_array().unwrap()) {
            root.mount(&mount["source"], &mount["target"]);
        }
        let _ = root.run(binary(), &words(&copy["command"])).exits(0);
        let config = find(&kafka["configs"], "target", IMAGE_PROPERTIES)["source"].as_str().unwrap();
        let properties = fs::read_to_string(all["configs"][config]["file"].as_str().unwrap()).unwrap();
        root.check_starts(&words(&kafka["command"]), IMAGE_COMMAND, IMAGE_PROPERTIES, &properties);
    }
}
