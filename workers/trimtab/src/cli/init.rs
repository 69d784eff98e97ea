//! `trimtab config init`: asks a few questions and writes a commented configuration file.

use std::fmt::Write as _;
use std::io::{IsTerminal as _, Write as _};
use std::path::Path;

use anyhow::Context as _;

use super::Exit;
use super::args::InitArgs;
use crate::config::ProcessConfig;
use crate::config::sections::{find_system, system_choices};
use crate::error::Usage;
use crate::wiring::prompt::{Prompter, check_duration, check_nats_urls, quote_toml};
use crate::wiring::systems::{Target, target_for};

/// Runs the questionnaire and writes the file. An existing file is never overwritten.
pub(crate) fn init(args: &InitArgs, broker_conf: Option<&Path>) -> anyhow::Result<Exit> {
    if args.file.exists() {
        anyhow::bail!(Usage(format!("{} exists and was not changed; give another file name", args.file.display())));
    }
    let mut stdin = std::io::stdin().lock();
    let is_interactive = std::io::stdin().is_terminal();
    let text =
        build_config(&mut Prompter { answers: &mut stdin, is_interactive, defaults: args.defaults }, broker_conf)?;
    save(&args.file, &text)?;
    let file = args.file.display();
    println!("Wrote {file}. Next:");
    println!("  trimtab doctor --config {file}  # check connections and permissions");
    println!("  trimtab plan --config {file}    # show what can be reclaimed");
    Ok(Exit::Done)
}

/// Writes the file atomically, after checking that it loads.
fn save(path: &Path, text: &str) -> anyhow::Result<()> {
    let directory = path.parent().filter(|directory| !directory.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let failed = || format!("cannot write {}", path.display());
    let mut new = tempfile::Builder::new().suffix(".toml").tempfile_in(directory).with_context(failed)?;
    new.write_all(text.as_bytes()).with_context(failed)?;
    ProcessConfig::load(Some(new.path()))?;
    new.as_file().sync_all().with_context(failed)?;
    new.persist_noclobber(path).with_context(failed)?;
    Ok(())
}

fn build_config(prompter: &mut Prompter<'_>, broker_conf: Option<&Path>) -> anyhow::Result<String> {
    let mut out = String::from(
        "# trimtab configuration. TRIMTAB_… environment variables and flags override this file.\n\
         # `trimtab config check` prints every key with its value.\n\n",
    );
    let system = prompter.ask(
        &format!("System: {}? (bookkeeper: Pulsar's orphan ledgers)", system_choices()),
        "pulsar",
        |text| find_system(text).with_context(|| format!("{text:?} is none of these")),
    )?;
    writeln!(out, "# The system that this process works on.")?;
    writeln!(out, "system = {}\n", serde_json::to_string(&system)?)?;
    let apply = prompter.ask_yes_no("Execute actions? If not, trimtab only does dry runs", false)?;
    writeln!(out, "# dry-run only reports. apply executes actions, within the safety limits in [caps].")?;
    writeln!(out, "mode = \"{}\"\n", if apply { "apply" } else { "dry-run" })?;
    let every = prompter.ask("Interval between scans?", "1h", |text| check_duration(text).map(|()| text.to_owned()))?;
    writeln!(out, "# The interval between scans of `trimtab run` and of scanners.")?;
    writeln!(out, "every = {}\n", quote_toml(&every))?;
    match prompter.ask_path("Directory for the audit log and the state? (none: ~/.local/state/trimtab)", |_| Ok(()))? {
        Some(directory) => writeln!(
            out,
            "# The directory for the audit log and the state that is kept between scans.\nstate_dir = {}\n",
            quote_toml(&directory)
        )?,
        None => writeln!(
            out,
            "# The audit log and the state are kept in $XDG_STATE_HOME/trimtab unless this is set.\n# state_dir \
             = \"/var/lib/trimtab\"\n"
        )?,
    }
    // In TOML, top-level keys must precede all tables.
    let mut config = ProcessConfig::default();
    config.system = system;
    let target = target_for(&config);
    target.write_config_section(prompter, broker_conf, &mut out)?;
    write_bus(prompter, &mut out)?;
    write_limits(prompter, &mut out)?;
    write_rules(prompter, target, &mut out)?;
    Ok(out)
}

fn write_bus(prompter: &mut Prompter<'_>, out: &mut String) -> anyhow::Result<()> {
    let url = prompter.ask_optional(
        "NATS bus for workers in separate processes (nats://host:port)? (none: run all workers in one process)",
        check_nats_urls,
    )?;
    writeln!(out, "[nats]\n# The bus between workers. Without an address, all workers run in one process.")?;
    match url {
        Some(url) => writeln!(
            out,
            "url = {}\n# Give each role its own user; see docs/security.md.\n# nkey_file = \"/etc/trimtab/role.nk\"\n",
            quote_toml(&url)
        )?,
        None => writeln!(out, "# url = \"nats://127.0.0.1:4222\"\n")?,
    }
    writeln!(out, "[http]\n# Health checks, metrics and webhooks. A non-loopback address requires token_file.")?;
    writeln!(out, "# listen = \"127.0.0.1:8222\"\n")?;
    Ok(())
}

fn write_limits(prompter: &mut Prompter<'_>, out: &mut String) -> anyhow::Result<()> {
    let ProcessConfig { limits, caps, .. } = ProcessConfig::default();
    let max_acts = prompter.ask(
        "Maximum number of actions per scan? A larger scan waits for confirmation",
        &caps.max_acts.to_string(),
        |text| text.parse::<u64>().with_context(|| format!("{text:?} is not a number")),
    )?;
    writeln!(
        out,
        "[limits]\n# Metadata operations per second, shared by all workers.\nmetadata_rate = {:?}\n",
        limits.metadata_rate
    )?;
    writeln!(
        out,
        "[caps]\n# Safety limits. A scan that exceeds one stops before its first action, until `trimtab confirm`."
    )?;
    writeln!(out, "max_acts = {max_acts}\n# Bytes freed, counting one replica.\nmax_bytes = {}", caps.max_bytes)?;
    writeln!(out, "# Fraction of the scanned topics and bytes.\nmax_share = {:?}", caps.max_share)?;
    writeln!(
        out,
        "# Fraction by which the number of topics may drop between scans.\nmax_shrink = {:?}\n",
        caps.max_shrink
    )?;
    Ok(())
}

fn write_rules(prompter: &mut Prompter<'_>, target: &dyn Target, out: &mut String) -> anyhow::Result<()> {
    writeln!(
        out,
        "# Rules; the first match applies. Unless a rule explicitly allows more, rules only make trimtab keep \
         more than the"
    )?;
    writeln!(
        out,
        "# system's own policies do. For example, a protection:\n# [[rules]]\n# match = [\"acme/audit/**\"]"
    )?;
    writeln!(out, "# protect = {{ by = \"legal\", until = \"2030-01-01T00:00:00Z\" }}\n")?;
    let Some(extra_keys) = target.stale_rule_keys() else { return Ok(()) };
    let stale = prompter.ask_optional("Idle time after which a subscriber is stale? (none: never)", check_duration)?;
    writeln!(
        out,
        "# A subscriber without activity for this long gets a notice. After `grace`, its backlog is acknowledged."
    )?;

    let (prefix, after) = stale.map_or(("# ", "90d".to_owned()), |stale| ("", stale));
    let after = quote_toml(&after);
    let rule = format!(
        "[[rules]]\nmatch = [\"**\"]\nsubscription = [\"**\"]\nstale_after = {after}\ngrace = \"24h\"\n{extra_keys}"
    );
    for line in rule.lines() {
        writeln!(out, "{prefix}{line}")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use trimtab_runtime::internal::systems::PULSAR;

    use super::*;

    fn load_from_answers(answers: &str) -> anyhow::Result<ProcessConfig> {
        let mut answers = answers.as_bytes();
        let text = build_config(&mut Prompter { answers: &mut answers, is_interactive: false, defaults: false }, None)?;
        let directory = tempfile::tempdir()?;
        let file = directory.path().join("trimtab.toml");
        save(&file, &text)?;
        assert_eq!(std::fs::read_to_string(&file)?, text);
        Ok(ProcessConfig::load(Some(&file))?)
    }

    #[test]
    fn file_contains_the_answers() {
        let directory = tempfile::tempdir().unwrap();
        let (conf, odd) = (directory.path().join("broker.conf"), directory.path().join("a \"quoted\" \\ name\u{7f}"));
        std::fs::write(&conf, "metadataStoreUrl=zk:zk1:2181/x\ndefaultRetentionTimeInMinutes=7\n").unwrap();
        std::fs::write(&odd, "secret").unwrap();
        let (conf, odd) = (conf.display(), odd.display());
        let answers =
            format!("pulsar\nyes\n30min\n/var/lib/t\n{conf}\n\n\nhttps://b:8443\n{odd}\nnats://n:4222\n12\n90d\n");
        let config = load_from_answers(&answers).unwrap();
        assert_eq!(config.pulsar.metadata.as_deref(), Some("zk://zk1:2181/x"));
        assert_eq!((config.pulsar.default_retention_minutes, config.caps.max_acts), (7, 12));
        assert_eq!(config.pulsar.token_file.unwrap().display().to_string(), odd.to_string());
        assert_eq!((config.mode, config.nats.url.as_deref()), (crate::config::RunMode::Apply, Some("nats://n:4222")));
        assert_eq!(config.rules[0].stale_after, Some(std::time::Duration::from_secs(90 * 86_400)));
    }

    #[test]
    fn accepting_all_proposals_keeps_the_defaults() {
        for system in ["pulsar", "bookkeeper", "hedwig", "jetstream"] {
            let mut config = load_from_answers(&format!("{system}\n{}", "\n".repeat(20))).unwrap();
            assert_eq!(config.every.take(), Some(std::time::Duration::from_secs(3600)));
            config.system = PULSAR;
            (config.pulsar.metadata, config.hedwig.metadata, config.jetstream.url) = (None, None, None);
            let json = |config: &ProcessConfig| serde_json::to_value(config).unwrap();
            assert_eq!(json(&config), json(&ProcessConfig::default()), "{system}");
        }
    }

    #[test]
    fn invalid_answer_writes_nothing() {
        for (answers, expected) in [
            ("rabbitmq\n", "none of these"),
            ("pulsar\nperhaps\n", "neither yes nor no"),
            ("pulsar\nno\nsoon\n", "expected a time"),
            ("pulsar\nno\n1h\n\n/does/not/exist\n", "cannot read"),
            ("pulsar\nno\n1h\n\n\nlocalhost:port\n", "zk://"),
            ("jetstream\nno\n1h\n\nhttp://x\n", "nats://"),
            ("pulsar\n", "ended before"),
        ] {
            let error = format!("{:#}", load_from_answers(answers).unwrap_err());
            assert!(error.contains(expected) && error.contains("nothing was written"), "{answers:?}: {error}");
        }
    }
}
