//! Checks the documentation without a server: commands and flags exist, configurations load and links resolve.

use clap::Command;
use trimtab_tests::doc_commands::{PAGES, blocks, commands, files, read};

/// Placeholders in the documentation, and values that the parser accepts for them.
const PLACEHOLDERS: [(&str, &str); 3] = [
    ("ID", "0197a1b2-0000-7000-8000-000000000000"),
    ("SCAN", "0197a1b2-0000-7000-8000-000000000000"),
    ("HOST", "host"),
];

fn fill(word: &str) -> String {
    match PLACEHOLDERS.iter().find(|(name, _)| *name == word) {
        Some((_, value)) => (*value).to_owned(),
        None => word.replace("HOST", "host"),
    }
}

#[test]
fn every_command_in_a_block_parses() {
    let mut seen = 0;
    for file in files() {
        for words in commands(&file) {
            let args = std::iter::once("trimtab".to_owned()).chain(words.iter().map(|word| fill(word)));
            if let Err(e) = trimtab::cli::command().try_get_matches_from(args) {
                let asked =
                    matches!(e.kind(), clap::error::ErrorKind::DisplayHelp | clap::error::ErrorKind::DisplayVersion);
                assert!(asked, "{file}: {words:?}\n{e}");
            }
            seen += 1;
        }
    }
    assert!(seen > 40, "{seen} commands");
}

#[test]
fn every_page_with_commands_has_a_scenario() {
    let mut with_commands = files();
    with_commands.retain(|file| file != "docs/start.md" && !commands(file).is_empty());
    let mut listed: Vec<&str> = PAGES.iter().map(|(page, _)| *page).collect();
    listed.sort_unstable();
    assert_eq!(with_commands, listed, "update PAGES in tests/harness/doc_commands.rs");
}

/// Text between single backticks, line by line.
fn inline(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter(|line| !line.starts_with("    ")).flat_map(|line| line.split('`').skip(1).step_by(2))
}

#[test]
fn every_command_that_is_mentioned_exists_and_has_its_flags() {
    let root = trimtab::cli::command();
    let mut seen = 0;
    for file in files() {
        for code in inline(&read(&file)) {
            let Some(rest) = code.strip_prefix("trimtab ") else { continue };
            let mut at: &Command = &root;
            let mut flags = Vec::new();
            let mut below = true;
            for word in rest.split_whitespace() {
                let flag = word.split('=').next().unwrap_or_default();
                // `list|show|retry` names several.
                let names: Vec<&str> = word.split('|').collect();
                let next = names.iter().map(|name| at.find_subcommand(name)).collect::<Option<Vec<_>>>();
                if flag.starts_with("--") {
                    flags.push(flag.trim_start_matches('-').trim_end_matches([',', '.']));
                } else if let Some(next) = next.filter(|_| below) {
                    at = next[0];
                } else {
                    assert!(!std::ptr::eq(at, &root) || word == "…", "{file}: `{code}`: there is no command {word:?}");
                    below = false;
                }
            }
            let known = |name: &str| {
                let mut all = at.get_arguments().chain(root.get_arguments());
                all.any(|arg| arg.get_long() == Some(name)) || ["help", "version"].contains(&name)
            };
            for flag in flags {
                assert!(known(flag), "{file}: `{code}`: there is no flag --{flag}");
            }
            seen += 1;
        }
    }
    assert!(seen > 40, "{seen} mentions");
}

#[test]
fn every_configuration_loads() {
    // Validating a webhook builds an HTTP client, which needs a provider.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("trimtab.toml");
    let mut seen = 0;
    for file in files() {
        for (line, block) in blocks(&read(&file), "toml") {
            std::fs::write(&path, &block).unwrap();
            if block.contains("[targets.") {
                // Unlike `config check`, this reads none of the files that a target names.
                let args = ["audit", "verify", "--config", path.to_str().unwrap()];
                let ended = trimtab_tests::trimtab::run(folder.path(), &args);
                assert!(ended.err.contains("nothing has been recorded"), "{file}, line {line}: {ended:?}");
            } else if let Err(e) = trimtab::config::Config::load(Some(&path)) {
                panic!("{file}, line {line}: {e}\n{block}");
            }
            seen += 1;
        }
    }
    assert!(seen > 12, "{seen} configurations");
}

#[test]
fn configuration_reference_is_current() {
    let generated = trimtab::config::reference();
    if std::env::var_os("TRIMTAB_TEST_UPDATE_DOCS").is_some() {
        std::fs::write(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/configuration.md"), &generated).unwrap();
    }
    let how = "run TRIMTAB_TEST_UPDATE_DOCS=1 tests/run --quick configuration_reference";
    assert!(read("docs/configuration.md") == generated, "docs/configuration.md is out of date; {how}");
}

#[test]
fn every_link_leads_to_a_file_and_a_heading() {
    for file in files() {
        let text = read(&file);
        let folder = std::path::Path::new(&file).parent().unwrap();
        for target in text.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            if target.contains("://") {
                continue;
            }
            let (page, anchor) = target.split_once('#').unwrap_or((target, ""));
            let page = if page.is_empty() { file.clone() } else { folder.join(page).display().to_string() };
            assert!(
                std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(&page).exists(),
                "{file}: {target}"
            );
            let anchor_of = |line: &str| {
                line.trim_start_matches(['#', ' '])
                    .to_lowercase()
                    .replace(' ', "-")
                    .replace(|c: char| !c.is_alphanumeric() && !"-_".contains(c), "")
            };
            let has_heading = || read(&page).lines().any(|line| line.starts_with('#') && anchor_of(line) == anchor);
            assert!(anchor.is_empty() || has_heading(), "{file}: {target}");
        }
    }
}
