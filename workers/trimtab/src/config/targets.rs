//! The `[targets.NAME]` sections. Each is merged with the top-level keys into a complete configuration.

use std::path::PathBuf;

use trimtab_policy::PolicyConfig;
use trimtab_runtime::internal::systems::{BOOKKEEPER, PULSAR, Profile};

use super::document::{Node, Shape, Table, quotable};
use super::sections::{find_system, system_choices, system_names};
use super::validate::Invalid;
use super::{ConfigError, ProcessConfig, paths};

/// Keys that describe a target's section, and are not settings.
pub(super) const SECTION_KEYS: [&str; 3] = ["cluster", "broker_conf", "client_conf"];

/// Keys that only a target may set. Sharing them would send one cluster's credentials to another, or let one list of
/// rules hide a rule of the other that keeps data.
fn own_keys() -> Vec<&'static str> {
    [vec!["system"], system_names(), vec!["rules"]].concat()
}

/// Top-level keys that are defaults for all targets. All other top-level keys belong to the process.
const DEFAULT_KEYS: [&str; 7] = ["every", "follow", "limits", "caps", "protect", "age_rule", "decision_valid"];

/// The longest name. It becomes part of the names of NATS consumers and of files.
const MAX_NAME_BYTES: usize = 64;

/// What a `[targets.NAME]` section adds to a configuration.
#[derive(Clone, Default)]
pub(crate) struct Named {
    /// The target's own `broker.conf`.
    pub(crate) broker_conf: Option<PathBuf>,
    /// The target's own `client.conf`.
    pub(crate) client_conf: Option<PathBuf>,
    /// The other targets of the file, including those that `--target` leaves out.
    pub(crate) others: Vec<OtherTarget>,
}

/// Another target on the same bus.
#[derive(Clone)]
pub(crate) struct OtherTarget {
    pub(crate) name: String,
    pub(crate) max_acts: u64,
}

/// Builds the configuration of each target, in order of name. `shared` has the top-level keys without `targets`.
pub(super) fn expand(shared: &Table, targets: &Node) -> Result<Vec<ProcessConfig>, ConfigError> {
    let sections = sections_of(targets)?;
    if let Some(key) = own_keys().iter().find(|key| shared.contains_key(**key)) {
        return Err(shared[*key].origin.error(format!(
            "{key} is set at the top level of a configuration with [targets]; move it to targets.NAME.{key}, also in \
             TRIMTAB_ variables"
        )));
    }
    let mut configs = Vec::new();
    for (name, section) in &sections {
        let written = targets.nearest(name);
        let locate =
            |Invalid { key, message }, node| Invalid::at(key, format!("targets.{name}: {message}")).locate(node);
        let (keys, named) = complete(name, section.clone(), shared, &sections).map_err(|why| locate(why, written))?;
        let merged = Node { shape: Shape::Table(keys), origin: written.origin.clone() };
        let config = ProcessConfig::from_document(&merged).map_err(|why| locate(why, &merged))?;
        configs.push(ProcessConfig { named: Some(named), ..config });
    }
    check_together(&configs).map_err(|why| why.locate(targets))?;
    let all: Vec<_> =
        configs.iter().map(|one| OtherTarget { name: one.target().to_owned(), max_acts: one.caps.max_acts }).collect();
    for config in &mut configs {
        let others = all.iter().filter(|other| other.name != config.target()).cloned().collect();
        config.named.get_or_insert_default().others = others;
    }
    Ok(configs)
}

fn sections_of(targets: &Node) -> Result<Vec<(String, Table)>, ConfigError> {
    let malformed =
        |node: &Node| node.origin.error("targets must have one section for each target, such as [targets.east]");
    let mut sections = Vec::new();
    for (name, node) in targets.table().ok_or_else(|| malformed(targets))? {
        let is_allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
        let section = node.table().ok_or_else(|| malformed(node))?;
        if name.is_empty() || name.len() > MAX_NAME_BYTES || !name.bytes().all(is_allowed) {
            return Err(node.origin.error(format!(
                "{name:?} is not a valid target name; use 1 to {MAX_NAME_BYTES} lower-case letters, digits and -"
            )));
        }
        sections.push((name.clone(), section.clone()));
    }
    if sections.is_empty() { Err(malformed(targets)) } else { Ok(sections) }
}

/// The value of `protect` if the file does not set it.
pub(super) fn default_protections() -> Node {
    Shape::List(PolicyConfig::default().protect.iter().map(|name| Node::from_text(name)).collect()).into()
}

/// All keys of a target, including those that it inherits.
fn complete(name: &str, mut own: Table, shared: &Table, all: &[(String, Table)]) -> Result<(Table, Named), Invalid> {
    let system = system_of(&own)?;
    let cluster = take_text(&mut own, "cluster")?;
    if let Some(cluster) = &cluster {
        inherit_cluster(&mut own, system, cluster, all)?;
    } else if system == BOOKKEEPER {
        check_separate_cluster(&own, all)?;
    }
    let named = Named {
        broker_conf: take_path(&mut own, "broker_conf")?,
        client_conf: take_path(&mut own, "client_conf")?,
        others: Vec::new(),
    };
    if let Some(key) =
        own.keys().map(String::as_str).find(|key| !own_keys().contains(key) && !DEFAULT_KEYS.contains(key))
    {
        let allowed = [&own_keys()[..], &DEFAULT_KEYS, &SECTION_KEYS].concat().join(", ");
        return Err(Invalid::of(key, format!("is not a key of a target; a target accepts {allowed}")));
    }
    set_name(&mut own, system.name, name)?;
    let mut root = shared.clone();
    if system != PULSAR {
        root.remove("follow");
    }
    root.entry("protect".to_owned()).or_insert_with(default_protections);
    merge(&mut root, own);
    Ok((root, named))
}

fn system_of(section: &Table) -> Result<&'static Profile, Invalid> {
    let choices = system_choices();
    let system =
        section.get("system").ok_or_else(|| Invalid::of("system", format!("is not set; set it to {choices}")))?;
    let text = system.text().ok_or_else(|| Invalid::of("system", "must be a string, as in system = \"pulsar\""))?;
    find_system(text).ok_or_else(|| Invalid::of("system", format!("is {text:?}; set it to {choices}")))
}

fn take_text(section: &mut Table, key: &str) -> Result<Option<String>, Invalid> {
    let invalid = || Invalid::of(key, format!("must be a string, as in {key} = \"name\""));
    section.remove(key).map(|node| node.text().map(str::to_owned).ok_or_else(invalid)).transpose()
}

fn take_path(section: &mut Table, key: &str) -> Result<Option<PathBuf>, Invalid> {
    let Some(origin) = section.get(key).map(|node| node.origin.clone()) else { return Ok(None) };
    let path = take_text(section, key)?.map(|text| paths::resolve(text.as_ref(), &origin));
    path.transpose().map_err(|why| Invalid::of(key, why))
}

/// Gives an orphan target the addresses, credentials, rules, protections and rate limits of its Pulsar cluster.
fn inherit_cluster(own: &mut Table, system: &Profile, name: &str, all: &[(String, Table)]) -> Result<(), Invalid> {
    if system != BOOKKEEPER {
        return Err(Invalid::of("cluster", "applies only to system = \"bookkeeper\"; remove it"));
    }
    let is_cluster = |(other, section): &&(String, Table)| other == name && system_of(section).ok() == Some(PULSAR);
    let (_, cluster) = all.iter().find(is_cluster).ok_or_else(|| {
        Invalid::of("cluster", format!("is {name:?}; set it to the name of a target with system = \"pulsar\""))
    })?;
    if let Some(key) = ["pulsar", "rules"].iter().find(|key| own.contains_key(**key)) {
        return Err(Invalid::of(key, format!("is taken from the target's cluster; move it to targets.{name}.{key}")));
    }
    let mut merged = cluster.clone();
    merged.retain(|key, _| {
        ["pulsar", "bookkeeper", "rules", "protect", "limits", "broker_conf", "client_conf"].contains(&key.as_str())
    });
    set_name(&mut merged, "pulsar", name)?;
    merge(&mut merged, std::mem::take(own));
    *own = merged;
    Ok(())
}

/// An orphan target without `cluster` has none of a Pulsar target's rules and protections. Addresses can be written in
/// many ways, so it must state that it belongs to another cluster.
fn check_separate_cluster(own: &Table, all: &[(String, Table)]) -> Result<(), Invalid> {
    let Some((pulsar, _)) = all.iter().find(|(_, section)| system_of(section).ok() == Some(PULSAR)) else {
        return Ok(());
    };
    let name = own.get("pulsar").and_then(|section| section.get("name")?.text());
    if name.is_some_and(|name| all.iter().all(|(other, _)| other != name)) {
        return Ok(());
    }
    Err(Invalid::of(
        "cluster",
        format!(
            "is not set, so no Pulsar target's rules and protections would apply; set it, as in cluster = \
         {pulsar:?}. If the cluster is not a target here, give it a name of its own in pulsar.name"
        ),
    ))
}

fn set_name(target: &mut Table, section: &str, name: &str) -> Result<(), Invalid> {
    let Shape::Table(table) =
        &mut target.entry(section.to_owned()).or_insert_with(|| Shape::Table(Table::new()).into()).shape
    else {
        return Err(Invalid::of(section, format!("must be a section, such as [targets.{name}.{section}]")));
    };
    match table.insert("name".to_owned(), Node::from_text(name)) {
        Some(other) if other.text() != Some(name) => {
            let other = quotable(other.text().unwrap_or_default());
            let why = format!("is {other:?}, but the target is named {name:?}; remove the key");
            Err(Invalid::of(format!("{section}.name"), why))
        }
        _ => Ok(()),
    }
}

/// Applies `own` over `base`. Sections are merged key by key. `protect` is extended, so a target cannot lose a shared
/// protection.
fn merge(base: &mut Table, own: Table) {
    for (key, value) in own {
        match (base.get_mut(&key).map(|old| &mut old.shape), value.shape.clone()) {
            (Some(Shape::Table(old)), Shape::Table(new)) => old.extend(new),
            (Some(Shape::List(old)), Shape::List(new)) if key == "protect" => old.extend(new),
            _ => drop(base.insert(key, value)),
        }
    }
}

/// Rejects combinations in which a rule or a protection would silently not apply.
fn check_together(configs: &[ProcessConfig]) -> Result<(), Invalid> {
    for config in configs {
        let name = config.target();
        let is_related =
            |target: &str| configs.iter().any(|one| one.target() == target && one.cluster() == config.cluster());
        let mut named = config.rules.iter().filter_map(|rule| rule.target.as_deref());
        if let Some(other) = named.find(|target| !is_related(target) && *target != config.cluster()) {
            return Err(Invalid::at(
                name,
                format!(
                    "targets.{name}: a rule has target = {other:?}, so it would never apply; move it to that target, or \
                 remove the key"
                ),
            ));
        }
        let has_same_metadata = |other: &&ProcessConfig| {
            other.system == PULSAR
                && other.cluster() != config.cluster()
                && other.pulsar.metadata.is_some()
                && other.pulsar.metadata == config.pulsar.metadata
        };
        if let Some(cluster) = configs.iter().find(has_same_metadata).filter(|_| config.system == BOOKKEEPER) {
            let cluster = cluster.target();
            return Err(Invalid::at(
                name,
                format!(
                    "targets.{name} has the metadata address of targets.{cluster}, but would not use its protections; \
                 replace its [pulsar] section with cluster = {cluster:?}"
                ),
            ));
        }
    }
    Ok(())
}
