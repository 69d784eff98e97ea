//! Dependency rules for the crates under `workers/` and `crates/`, checked against `cargo metadata`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use cargo_metadata::{DependencyKind, MetadataCommand, Package};

/// The binary's crate, which connects workers to targets.
const APPLICATION: &str = "trimtab";

/// The libraries and the workspace crates that each may use.
const LIBRARIES: [(&str, &[&str]); 9] = [
    ("trimtab-state", &["trimtab-runtime", "trimtab-target-api", "trimtab-bus", "trimtab-policy", "trimtab-events"]),
    ("trimtab-runtime", &["trimtab-target-api", "trimtab-bus", "trimtab-events", "trimtab-recovery"]),
    ("trimtab-targets", &["trimtab-target-api", "trimtab-events"]),
    ("trimtab-disk", &["trimtab-target-api", "trimtab-events"]),
    ("trimtab-target-api", &["trimtab-events"]),
    ("trimtab-bus", &["trimtab-events"]),
    ("trimtab-policy", &["trimtab-events"]),
    ("trimtab-recovery", &[]),
    ("trimtab-events", &[]),
];

/// The console drives the workers. Any crate that is not named in this file counts as a worker.
const CONSOLE: &str = "trimtab-console";

/// The only library with clients for the target systems.
const TARGETS: &str = "trimtab-targets";

/// External crates that would give a worker direct access to a target system.
const TARGET_CLIENTS: [&str; 3] = ["async-nats", "prost", "zookeeper-client"];

struct Workspace {
    /// The normal and build dependencies of every member.
    dependencies: BTreeMap<String, BTreeSet<String>>,
    /// The members outside `tests/`.
    product: BTreeSet<String>,
}

impl Workspace {
    fn load() -> Workspace {
        let manifest = Path::new(env!("CARGO_MANIFEST_DIR")).join("Cargo.toml");
        let metadata = MetadataCommand::new().manifest_path(manifest).no_deps().exec().unwrap();
        let dependencies = |package: &Package| {
            let used = package.dependencies.iter().filter(|dependency| dependency.kind != DependencyKind::Development);
            (package.name.to_string(), used.map(|dependency| dependency.name.clone()).collect())
        };
        let tests = metadata.workspace_root.join("tests");
        let product = metadata.packages.iter().filter(|package| !package.manifest_path.starts_with(&tests));
        Workspace {
            dependencies: metadata.packages.iter().map(dependencies).collect(),
            product: product.map(|package| package.name.to_string()).collect(),
        }
    }

    fn allows(&self, name: &str, dependency: &str) -> bool {
        let external = !self.dependencies.contains_key(dependency);
        match LIBRARIES.iter().find(|(library, _)| *library == name) {
            Some((_, allowed)) => external || allowed.contains(&dependency),
            None if name == APPLICATION => external || self.product.contains(dependency),
            None if external => !TARGET_CLIENTS.contains(&dependency),
            None if name == CONSOLE => {
                self.product.contains(dependency) && ![APPLICATION, TARGETS].contains(&dependency)
            }
            None => dependency != TARGETS && LIBRARIES.iter().any(|(library, _)| *library == dependency),
        }
    }

    fn forbidden_dependencies(&self, name: &str) -> Vec<&str> {
        self.dependencies[name].iter().map(String::as_str).filter(|used| !self.allows(name, used)).collect()
    }
}

#[test]
fn crates_depend_only_on_lower_layers() {
    let workspace = Workspace::load();
    for name in LIBRARIES.map(|(name, _)| name).into_iter().chain([APPLICATION, CONSOLE]) {
        assert!(workspace.product.contains(name), "the rules name a missing crate: {name}");
    }
    for name in &workspace.product {
        let forbidden = workspace.forbidden_dependencies(name);
        assert!(forbidden.is_empty(), "{name} must not depend on {forbidden:?}");
    }
}

#[test]
fn new_worker_crate_may_not_depend_on_a_target_or_another_worker() {
    let mut workspace = Workspace::load();
    let used = ["async-nats", "tokio", "trimtab", "trimtab-bus", "trimtab-decider", "trimtab-targets"];
    workspace.dependencies.insert("new-worker".to_owned(), used.map(str::to_owned).into());
    assert_eq!(
        workspace.forbidden_dependencies("new-worker"),
        ["async-nats", "trimtab", "trimtab-decider", "trimtab-targets"]
    );
}

#[test]
fn policy_uses_nothing_that_could_do_io() {
    let policy = &Workspace::load().dependencies["trimtab-policy"];
    assert_eq!(policy.iter().map(String::as_str).collect::<Vec<_>>(), ["serde", "trimtab-events"]);
}
