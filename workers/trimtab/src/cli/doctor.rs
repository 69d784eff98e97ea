//! `trimtab doctor`: checks connectivity, permissions and clocks for everything that is configured, and suggests fixes.
//!
//! It changes nothing, except that it creates the state directory and briefly writes a temporary file there.

mod bookies;

use std::fmt::Write as _;
use std::io::Write as _;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use trimtab_events::internal::input::{Input, display_path};
use trimtab_events::secret::SecretUrl;
use trimtab_runtime::internal::systems::{PULSAR, Profile};
use trimtab_runtime::sign::{Signer, Trusted};
use trimtab_runtime::{journal, terminal};
use trimtab_targets::pulsar::auth::Secret;
use trimtab_targets::{Finding, Grade};

use super::args::DoctorArgs;
use super::table::printable;
use super::{Context, Exit};
use crate::config::{ProcessConfig, RunMode, show_bytes};
use crate::error::describe_error;
use crate::terminal::layout::Width;
use crate::wiring::systems::target_for;

/// Less free space than this in the state directory causes a warning.
const LOW_SPACE_BYTES: u64 = 1 << 30;

/// The findings about this host, one target or the bus.
struct Section {
    name: String,
    found: Vec<Finding>,
}

/// Runs all checks and prints the findings. Fails if any is [`Grade::Bad`].
pub(crate) async fn doctor(context: &Context, args: DoctorArgs) -> anyhow::Result<Exit> {
    let mut configs = context.global.configs()?;
    args.source.apply_all(&mut configs)?;
    for config in &mut configs {
        args.bus.apply(config);
        args.bookie_http.apply(config);
    }
    let config = &configs[0];
    let mut sections = vec![Section { name: "this host".to_owned(), found: check_host(&configs) }];
    for config in &configs {
        let is_checked = |&system: &&Profile| match config.has_fixed_system() {
            true => system == config.system,
            false => config.is_configured(system),
        };
        for system in config.sections().map(|section| section.system()).filter(is_checked) {
            sections.push(Section {
                name: config.section(system).name().to_owned(),
                found: check_target(config, system).await,
            });
        }
    }
    if sections.len() == 1 {
        let found = Finding::bad(
            "configuration",
            "no target is configured",
            "give --from http://host:8080 (or zk://…, hedwig+zk://…, nats://…), or write a configuration with `trimtab \
                 config init FILE`",
        );
        sections.push(Section { name: "targets".to_owned(), found: vec![found] });
    }
    if let Some(url) = config.nats.url.as_deref().filter(|url| *url != "spawn") {
        sections.push(Section { name: format!("bus at {}", SecretUrl::new(url)), found: check_bus(config).await });
    }
    let worst = sections.iter().flat_map(|section| &section.found).map(|found| found.grade).max();
    let mut report = String::new();
    for section in &sections {
        render(context, section, &mut report)?;
    }
    std::io::stdout().write_all(terminal::sanitize(&report).as_bytes())?;
    Ok(if worst == Some(Grade::Bad) { Exit::Failed } else { Exit::Done })
}

fn render(context: &Context, section: &Section, out: &mut String) -> anyhow::Result<()> {
    if context.json() {
        for found in &section.found {
            let mut line = serde_json::to_value(found)?;
            line["of"] = section.name.as_str().into();
            writeln!(out, "{line}")?;
        }
        return Ok(());
    }
    let width = Width::of_stdout();
    // Credentials are masked before their URL can be wrapped.
    let wrap = |prefix: &str, text: &str| width.wrap(prefix, &printable(&terminal::sanitize(text)));
    let mut last_advice = None;
    writeln!(out, "{}", wrap("", &section.name))?;
    for found in &section.found {
        let label = match found.grade {
            Grade::Good => "[ok]",
            Grade::Doubtful => "[warn]",
            Grade::Bad => "[BAD]",
        };
        writeln!(out, "{}", wrap(&format!("  {label:<6} "), &format!("{}: {}", check_label(&found.what), found.says)))?;
        if let Some(advice) = &found.advice {
            let is_repeated = last_advice.replace(advice) == Some(advice);
            writeln!(out, "{}", wrap("         -> ", if is_repeated { "as above" } else { advice }))?;
        }
    }
    Ok(())
}

/// Checks that a target's metadata can be read and that its servers can be called.
async fn check_target(config: &ProcessConfig, system: &'static Profile) -> Vec<Finding> {
    // No topic is requested from a broker here, so no audit log is needed for evidence.
    let mut config = config.clone();
    config.system = system;
    config.pulsar.ask_brokers = false;
    let target = target_for(&config);
    let live = match target.connect(&config, None).await {
        Ok(live) => live,
        Err(e) => {
            let advice = target.connection_advice(&e).unwrap_or("check the address, the network and the credentials");
            return vec![Finding::bad("connection", describe_error(&e), advice)];
        }
    };
    let mut found = vec![match live.inventory.identity().await {
        Ok(identity) => Finding::good("identity", identity),
        Err(e) => Finding::bad(
            "identity",
            e.to_string(),
            "check access to the metadata: a plan cannot be created without the cluster's identity",
        ),
    }];
    found.extend(live.inventory.examine().await);
    found.extend(live.act.examine().await);
    if system.cluster() == PULSAR && !config.pulsar.reads_admin_api() {
        found.extend(bookies::check_bookies(&config).await);
    }
    found
}

#[cfg(feature = "nats")]
async fn check_bus(config: &ProcessConfig) -> Vec<Finding> {
    use crate::wiring::{self, is_server_too_old};

    let mut config = config.clone();
    config.nats.create = false;
    let backends = match wiring::open_backends(&config, &wiring::instance_name()).await {
        Ok(backends) => backends,
        Err(e) => {
            let advice =
                "check that the server is running, and that the address and this role's credentials are correct";
            let upgrade = "upgrade to nats-server 2.11 or newer, or remove --nats and nats.url to run without a bus";
            let advice = if is_server_too_old(&e) { upgrade } else { advice };
            return vec![Finding::bad("connection", describe_error(&e), advice)];
        }
    };
    let Some(nats) = backends.nats else { return Vec::new() };
    let mut found = vec![match nats.verify().await {
        Ok(()) => Finding::good("streams and consumers", "configured correctly"),
        Err(e) => Finding::bad(
            "streams and consumers",
            e.to_string(),
            "run `trimtab nats setup` as an administrator to create what is missing, and correct differing \
             settings manually; if this user may not inspect all streams, repeat the check as one who may",
        ),
    }];
    match nats.dead_letter_stats().await {
        Ok(glance) => {
            found.push(match glance.dead {
                0 => Finding::good("dead letters", "none"),
                dead => Finding::doubtful(
                    "dead letters",
                    if dead == 1 {
                        "1 event was dead-lettered".to_owned()
                    } else {
                        format!("{dead} events were dead-lettered")
                    },
                    "inspect them with `trimtab dead list`, then use `dead retry` or `dead drop`",
                ),
            });
            found.extend(glance.clock.map(|server_time| trimtab_targets::clock("clock of the server", server_time)));
        }
        Err(e) => found.push(Finding::doubtful(
            "dead letters",
            e.to_string(),
            "check that this user is permitted to inspect the dead letter stream",
        )),
    }
    found
}

#[cfg(not(feature = "nats"))]
async fn check_bus(_config: &ProcessConfig) -> Vec<Finding> {
    vec![Finding::bad("connection", "this build has no NATS support", "rebuild with the feature nats")]
}

/// The name of a check in text output. JSON keeps the released names, because programs select checks by them.
fn check_label(what: &str) -> String {
    let labels = [("state folder", "state directory"), ("record ", "audit log "), ("right to ", "permission to ")];
    let renamed = labels.iter().find_map(|(released, label)| Some(format!("{label}{}", what.strip_prefix(released)?)));
    renamed.unwrap_or_else(|| what.to_owned())
}

/// Checks the state directory, its audit logs, the keys and the other secret files.
fn check_host(configs: &[ProcessConfig]) -> Vec<Finding> {
    let config = &configs[0];
    let mut found = vec![match config.mode {
        RunMode::DryRun => Finding::good("mode", "dry-run: no action is executed"),
        RunMode::Apply => Finding::good("mode", "apply: actions are executed, within the safety limits"),
    }];
    match config.state_dir() {
        Ok(directory) => found.extend(check_state_directory(&directory)),
        Err(e) => {
            found.push(Finding::bad("state folder", e.to_string(), "set a directory for the audit log and the store"))
        }
    }
    let mut checked = std::collections::BTreeSet::new();
    for (name, file) in configs.iter().flat_map(secret_files).filter(|secret| checked.insert(*secret)) {
        found.push(check_secret_file(name, file));
    }
    if let Some(file) = &config.keys.seed_file {
        found.push(match Signer::from_file(file) {
            Ok(signer) => Finding::good("signing key", signer.public_key()),
            Err(e) => Finding::bad("signing key", e.to_string(), "create a key with `trimtab keys new FILE`"),
        });
    }
    for (name, keys) in [
        ("keys.trusted_deciders", &config.keys.trusted_deciders),
        ("keys.trusted_executors", &config.keys.trusted_executors),
    ] {
        if let Err(e) = Trusted::new(keys.iter().cloned()) {
            found.push(Finding::bad(name, e.to_string(), "give public keys as `trimtab keys public FILE` prints them"));
        }
    }
    found
}

fn check_state_directory(directory: &Path) -> Vec<Finding> {
    let name = format!("state folder {}", directory.display());
    let writable = std::fs::create_dir_all(directory).and_then(|()| tempfile::tempfile_in(directory)).map(drop);
    if let Err(e) = writable {
        let advice = "give this user write access, or set another state_dir; no action runs without an audit log";
        return vec![Finding::bad(name, e.to_string(), advice)];
    }
    let mut found = vec![match rustix::fs::statvfs(directory) {
        Ok(stats) => {
            let free = stats.f_bavail.saturating_mul(stats.f_frsize);
            let message = format!("{} free", show_bytes(i64::try_from(free).unwrap_or(i64::MAX)));
            match free {
                ..LOW_SPACE_BYTES => Finding::doubtful(
                    name,
                    message,
                    "free some disk space; no action runs if the audit log cannot be written",
                ),
                _ => Finding::good(name, message),
            }
        }
        Err(e) => Finding::doubtful(name, e.to_string(), "check the free disk space manually"),
    }];
    for path in journal::list_files(&directory.join("audit")).unwrap_or_default() {
        let name = format!("record {}", path.display());
        let is_archived = journal::archived_prefix(&path).is_ok_and(|prefix| prefix.is_some());
        found.push(match journal::verify(&path, None) {
            Ok(chain) => {
                let noun = if chain.records == 1 { "entry" } else { "entries" };
                let archived = if is_archived { "; the archived ones were not checked" } else { "" };
                Finding::good(name, format!("{} {noun}, hash chain intact{archived}", chain.records))
            }
            Err(e) => Finding::bad(
                name,
                e.to_string(),
                "the file was modified or damaged; keep a copy, and run `trimtab audit verify` on it",
            ),
        });
    }
    found
}

/// The configured files that contain secrets, each with the key or flag that names it.
fn secret_files(config: &ProcessConfig) -> Vec<(&'static str, &Path)> {
    let named = [
        ("nats.password_file", &config.nats.password_file),
        ("nats.token_file", &config.nats.token_file),
        ("nats.nkey_file", &config.nats.nkey_file),
        ("nats.creds_file", &config.nats.creds_file),
        ("nats.key_file", &config.nats.key_file),
        ("keys.seed_file", &config.keys.seed_file),
        ("http.token_file", &config.http.token_file),
        ("notify.token_file", &config.notify.token_file),
    ];

    let oauth2 = match config.pulsar.oauth2.as_ref().and_then(|oauth2| oauth2.key.as_ref()) {
        Some(Secret::File(file)) => Some(("pulsar.oauth2.credentials_file", file.as_path())),
        _ => None,
    };
    let given = &config.nats_flags.access;
    let flags =
        [("--creds", &given.login.creds_file), ("--nkey", &given.login.nkey_file), ("--tlskey", &given.key_file)];
    let flags = flags.into_iter().filter_map(|(name, file)| Some((name, file.as_deref()?)));
    config
        .sections()
        .flat_map(|section| section.secret_files())
        .chain(named)
        .filter_map(|(name, file)| Some((name, file.as_deref()?)))
        .chain(flags)
        .chain(oauth2)
        .collect()
}

fn check_secret_file(name: &str, file: &Path) -> Finding {
    let shown = display_path(file);
    let what = format!("{name} {shown}");
    match Input::Secret.read(file) {
        Ok(_) if std::fs::metadata(&shown).is_ok_and(|metadata| metadata.mode() & 0o004 != 0) => {
            Finding::doubtful(what, "readable by every user on this host", format!("chmod 600 {shown}"))
        }
        Ok(secret) if secret.is_empty() => Finding::bad(what, "the file is empty", "write the secret into it"),
        Ok(_) => Finding::good(what, "readable"),
        Err(e) => Finding::bad(what, e.cause.to_string(), "give the path of a file that this user may read"),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn grades(found: &[Finding]) -> Vec<Grade> {
        found.iter().map(|found| found.grade).collect()
    }

    #[test]
    fn damaged_audit_log_and_unusable_state_directory_are_reported() {
        let directory = tempfile::tempdir().unwrap();
        let records = directory.path().join("audit");
        std::fs::create_dir(&records).unwrap();
        assert_eq!(check_state_directory(directory.path()).len(), 1);
        std::fs::write(records.join("other.jsonl"), "{\"seq\":1}\n").unwrap();
        let found = check_state_directory(directory.path());
        assert_eq!(found[1].grade, Grade::Bad, "{found:?}");
        let file = directory.path().join("file");
        std::fs::write(&file, "").unwrap();
        assert_eq!(grades(&check_state_directory(&file)), [Grade::Bad]);
    }

    #[test]
    fn world_readable_empty_and_missing_secrets_are_reported() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("token");
        assert_eq!(check_secret_file("http.token_file", &file).grade, Grade::Bad);
        std::fs::write(&file, "").unwrap();
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).unwrap();
        assert_eq!(check_secret_file("http.token_file", &file).grade, Grade::Bad);
        std::fs::write(&file, "secret").unwrap();
        assert_eq!(check_secret_file("http.token_file", &file).grade, Grade::Good);
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o644)).unwrap();
        let found = check_secret_file("http.token_file", &file);
        assert_eq!(found.grade, Grade::Doubtful);
        assert!(!found.says.contains("secret"));
    }

    #[test]
    fn every_secret_file_key_is_checked() {
        // A new key for a secret file must be added to `secret_files`.
        let text = serde_json::to_value(ProcessConfig::default()).unwrap().to_string();
        let named = |word: &str| text.matches(&format!("{word}\":")).count();
        // `key_file` also matches `nkey_file`.
        let keys = ["token_file", "password_file", "key_file", "creds_file", "seed_file", "digest_file", "sasl_file"];
        let configured: usize = keys.iter().map(|word| named(word)).sum();
        let mut config = ProcessConfig::default();
        let some = || Some("/x".into());
        let ProcessConfig { pulsar, hedwig, nats, .. } = &mut config;
        (pulsar.token_file, pulsar.key_file, pulsar.zk_digest_file) = (some(), some(), some());
        (pulsar.zk_sasl_file, pulsar.zk_key_file) = (some(), some());
        (hedwig.zk_digest_file, hedwig.zk_sasl_file, hedwig.zk_key_file) = (some(), some(), some());
        (nats.password_file, nats.nkey_file, nats.creds_file, nats.key_file) = (some(), some(), some(), some());
        (config.jetstream.key_file, config.keys.seed_file) = (some(), some());
        (config.http.token_file, config.notify.token_file) = (some(), some());
        (config.nats.token_file, config.jetstream.token_file) = (some(), some());
        config.bookkeeper.http.key_file = some();
        assert_eq!(secret_files(&config).len(), configured);
        config.pulsar.oauth2.get_or_insert_default().key = Some(Secret::File("/oauth2.json".into()));
        assert!(secret_files(&config).contains(&("pulsar.oauth2.credentials_file", Path::new("/oauth2.json"))));
    }
}
