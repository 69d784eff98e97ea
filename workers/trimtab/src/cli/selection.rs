//! Chooses, among the selected targets, those that a scope, a resource name or a stored record belongs to.

mod scope;

use trimtab_events::Scope;
use trimtab_events::names::Pattern;
use trimtab_runtime::internal::systems::PULSAR;

pub(crate) use self::scope::Purpose;
use self::scope::Resolver;
use super::Exit;
use crate::config::ProcessConfig;
use crate::config::selection::names;
use crate::error::Usage;
use crate::wiring;

/// The targets that the names in `given` can belong to, and the scope that they read. `explain` replaces the topic.
pub(crate) fn select_scope(
    configs: Vec<ProcessConfig>,
    mut given: Scope,
    explain: Option<&str>,
    purpose: Purpose,
) -> Result<(Vec<ProcessConfig>, Scope), Usage> {
    let explain = explain.filter(|name| !name.is_empty());
    given.topic = explain.map(str::to_owned).or(given.topic);
    let (mut fitting, mut causes, is_single) = (Vec::new(), Vec::new(), configs.len() == 1);
    for config in configs {
        let resolved = Resolver { config: &config, purpose }.resolve(&given, explain.is_some());
        // The scan of a single target explains an invalid scope.
        if is_single {
            return Ok((vec![config], resolved?));
        }
        let check = |scope| wiring::scope_check(&config)(&scope).map(|()| scope).map_err(|e| Usage(e.to_string()));
        match resolved.and_then(check) {
            Ok(scope) => fitting.push((config, scope)),
            Err(e) => causes.push(format!("{}: {e}", config.target())),
        }
    }
    // A name that fits its flag in one system is not given another meaning in the others.
    if (explain.is_none() || purpose == Purpose::Act) && fitting.iter().any(|(_, scope)| *scope == given) {
        fitting.retain(|(_, scope)| *scope == given);
    }
    let (configs, mut scopes): (Vec<_>, Vec<_>) = fitting.into_iter().unzip();
    scopes.dedup();
    let name = [&given.topic, &given.namespace, &given.tenant].into_iter().flatten().next().map_or("", |name| name);
    let scope = match scopes.as_slice() {
        [] => return Err(Usage(format!("the scope fits no target; {}", causes.join("; ")))),
        [scope] => scope.clone(),
        // Every system reads an inclusion in its own terms.
        _ if purpose == Purpose::Show && given.include.is_empty() => {
            let include = vec![Pattern::parse_lenient(name).path().to_owned()];
            Scope { include, exclude: given.exclude, ..Scope::default() }
        }
        _ => return Err(Usage(format!("{name:?} is ambiguous; add --target with one of {}", names(&configs)))),
    };
    Ok((configs, scope))
}

/// One target of each cluster that a resource name can belong to.
pub(crate) fn clusters_of_name(mut configs: Vec<ProcessConfig>, name: &str) -> Result<Vec<ProcessConfig>, Usage> {
    configs.iter_mut().for_each(|config| config.select_system_of(name));
    let selected = names(&configs);
    configs.retain(|config| config.system.accepts_name(name));
    if configs.is_empty() {
        return Err(Usage(format!("{name:?} belongs to another system than {selected}; check the name and --target")));
    }
    Ok(one_per_cluster(configs))
}

/// The only Pulsar cluster among the targets, for a command that works on bookies.
pub(crate) fn pulsar_cluster(mut configs: Vec<ProcessConfig>) -> Result<ProcessConfig, Usage> {
    let has_bookies = |config: &ProcessConfig| config.system.cluster() == PULSAR;
    if configs.iter().any(has_bookies) {
        configs.retain(has_bookies);
    }
    only_target(one_per_cluster(configs))
}

/// Leaves out the orphan target of a cluster whose Pulsar target is also there.
fn one_per_cluster(mut configs: Vec<ProcessConfig>) -> Vec<ProcessConfig> {
    configs.sort_by_key(|config| (config.cluster().to_owned(), config.target() != config.cluster()));
    configs.dedup_by(|one, other| one.cluster() == other.cluster());
    configs
}

/// The target that a plan or an audit record names. A single target without a section is kept, because flags may still
/// change it.
pub(crate) fn target_named(mut configs: Vec<ProcessConfig>, name: &str) -> Result<ProcessConfig, Usage> {
    let position =
        configs.iter().position(|config| config.target() == name || (configs.len() == 1 && config.named.is_none()));
    let missing = || Usage(format!("target {name:?} is not among {}; check --config and --target", names(&configs)));
    let position = position.ok_or_else(missing)?;
    Ok(configs.swap_remove(position))
}

/// The only one of `configs`, for a command that cannot work on several targets.
pub(crate) fn only_target(mut configs: Vec<ProcessConfig>) -> Result<ProcessConfig, Usage> {
    if configs.len() != 1 {
        return Err(Usage(format!("this command works on one target; add --target with one of {}", names(&configs))));
    }
    Ok(configs.swap_remove(0))
}

/// The target that `--snapshot` replaces.
pub(crate) fn snapshot_target(configs: &mut [ProcessConfig]) -> Result<&mut ProcessConfig, Usage> {
    match configs {
        [only] => Ok(only),
        all => Err(Usage(format!("--snapshot applies to one target; add --target with one of {}", names(all)))),
    }
}

/// The exit code of a command that ran on several targets: theirs if they agree, and otherwise partial success.
pub(crate) fn combined_exit(exits: &[Exit]) -> Exit {
    match exits {
        [first, rest @ ..] if rest.iter().all(|exit| exit == first) => *first,
        _ => Exit::Partial,
    }
}
