//! Extracts commands and configurations from the documentation, so that tests can run them.

use std::path::{Path, PathBuf};

/// A file of the documentation, by its path from the root of the repository.
///
/// # Panics
/// When it cannot be read.
pub fn read(file: &str) -> String {
    let path = root().join(file);
    std::fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()))
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// All files of the documentation, by their paths from the root of the repository.
///
/// # Panics
/// When the folder cannot be read.
pub fn files() -> Vec<String> {
    let docs = std::fs::read_dir(root().join("docs")).expect("docs").flatten();
    let names = docs.map(|entry| format!("docs/{}", entry.file_name().to_string_lossy()));
    let mut files: Vec<String> = names.filter(|name| name.ends_with(".md")).collect();
    files.push("README.md".to_owned());
    files.sort();
    files
}

/// The fenced code blocks of one language, each with its first line number.
pub fn blocks(text: &str, language: &str) -> Vec<(usize, String)> {
    let (mut found, mut open) = (Vec::new(), None::<(usize, String, bool)>);
    for (number, line) in (1..).zip(text.lines()) {
        match (&mut open, line.trim_start().strip_prefix("```")) {
            (Some(_), Some(_)) => {
                let (at, block, wanted) = open.take().unwrap_or_default();
                if wanted {
                    found.push((at, block));
                }
            }
            (None, Some(of)) => open = Some((number, String::new(), of.trim() == language)),
            (Some((_, block, _)), None) => {
                block.push_str(line);
                block.push('\n');
            }
            (None, None) => {}
        }
    }
    found
}

/// The arguments of a line that runs trimtab, without its comment and output redirection.
fn trimtab_arguments(line: &str) -> Option<Vec<String>> {
    let line = line.split(" #").next().unwrap_or_default().split(" > ").next().unwrap_or_default().trim();
    let line = match line.strip_prefix("cargo run ") {
        Some(rest) => rest.split_once("-- ")?.1,
        None => line.strip_prefix("trimtab ")?,
    };
    // No documented argument contains a space.
    Some(line.split_whitespace().map(|word| word.trim_matches('\'').to_owned()).collect())
}

/// The commands of a text, from its first block to its last.
fn commands_of(text: &str) -> Vec<Vec<String>> {
    let mut all: Vec<(usize, String)> = ["sh", ""].into_iter().flat_map(|of| blocks(text, of)).collect();
    all.extend((1..).zip(text.lines()).filter_map(|(at, line)| Some((at, line.strip_prefix("    ")?.to_owned()))));
    all.sort();
    all.iter().flat_map(|(_, block)| block.lines().filter_map(trimtab_arguments)).collect()
}

/// The commands of a page; there may be none.
pub fn commands(file: &str) -> Vec<Vec<String>> {
    commands_of(&read(file))
}

/// A test set-up in which documented commands run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scenario {
    /// No configured cluster.
    Installing,
    /// A nats-server with an abandoned consumer.
    JetStream,
    /// A BookKeeper with orphan ledgers.
    Orphans,
    /// Bookies with entry logs to compact.
    Compaction,
    /// A Pulsar cluster with full bookies.
    Rescue,
    /// The seeded Pulsar cluster.
    Pulsar,
    /// The seeded Pulsar cluster, for commands that each need the state directory to themselves.
    Console,
    /// A Kafka log directory and a nats-server.
    Recovery,
    /// A stopped Kafka broker on a full disk.
    KafkaDisk,
    /// Separate workers, with one nats-server as the bus and one as the target.
    Workers,
}

/// The scenario that runs each page with commands. The quick start runs by section: see [`quickstart`].
pub const PAGES: &[(&str, Scenario)] = &[
    ("docs/kafka-disk.md", Scenario::KafkaDisk),
    ("docs/jetstream.md", Scenario::JetStream),
    ("docs/bookkeeper.md", Scenario::Orphans),
    ("docs/disk.md", Scenario::Compaction),
    ("docs/operations.md", Scenario::Pulsar),
    ("README.md", Scenario::Pulsar),
    ("docs/rules.md", Scenario::Pulsar),
    ("docs/runbook.md", Scenario::Pulsar),
    ("docs/console.md", Scenario::Console),
    ("docs/kafka.md", Scenario::Recovery),
];

/// The sections that run in another scenario than the rest of their page.
const SECTIONS: &[(&str, &str, Scenario)] = &[
    ("docs/start.md", "Installing", Scenario::Installing),
    ("docs/runbook.md", "Bookie disks are full", Scenario::Rescue),
    ("docs/operations.md", "Running separate workers", Scenario::Workers),
];

/// The text below a second-level heading.
fn section<'a>(text: &'a str, heading: &str) -> &'a str {
    let (_, rest) = text.split_once(&format!("\n## {heading}\n")).unwrap_or_else(|| panic!("no section {heading}"));
    rest.split("\n## ").next().unwrap_or_default()
}

/// The commands of a scenario's pages, one list per page. Pass each list to `DocCommandRunner::run_all`.
pub fn commands_for(scenario: Scenario) -> impl Iterator<Item = Vec<Vec<String>>> {
    let pages = PAGES.iter().filter(move |(_, runs_in)| *runs_in == scenario).map(|(page, _)| {
        let elsewhere = SECTIONS.iter().filter(|(of, ..)| of == page);
        elsewhere.fold(read(page), |text, (_, heading, _)| text.replace(section(&text, heading), ""))
    });
    let sections = SECTIONS.iter().filter(move |(.., runs_in)| *runs_in == scenario);
    pages
        .chain(sections.map(|(page, heading, _)| section(&read(page), heading).to_owned()))
        .map(|text| commands_of(&text))
}

/// The commands of a section of the quick start.
///
/// # Panics
/// If the section is missing or has no commands.
pub fn quickstart(heading: &str) -> Vec<Vec<String>> {
    let all = commands_of(section(&read("docs/start.md"), heading));
    assert!(!all.is_empty(), "no commands in {heading}");
    all
}
