//! Prints the progress and the report of `recover`.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use indicatif::{HumanBytes, HumanDuration, MultiProgress, ProgressBar, ProgressStyle};
use parking_lot::Mutex;
use trimtab_events::internal::count;
use trimtab_recovery::{DirProgress, DirReport, DirState, Outcome, PartitionState, RunReport};

use crate::cli::table::printable;

/// How often a plain progress line is written if standard error is not a terminal.
const PLAIN_INTERVAL: Duration = Duration::from_secs(1);

/// Shows progress on standard error.
pub(super) struct ProgressDisplay {
    bars: Option<MultiProgress>,
    state: Mutex<DisplayState>,
}

struct DisplayState {
    bars: BTreeMap<PathBuf, ProgressBar>,
    /// When plain lines were last written, or else when recovery started.
    last_lines: Instant,
}

impl ProgressDisplay {
    pub(super) fn new() -> Self {
        let bars = std::io::stderr().is_terminal().then(MultiProgress::new);
        Self { bars, state: Mutex::new(DisplayState { bars: BTreeMap::new(), last_lines: Instant::now() }) }
    }

    pub(super) fn show(&self, progress: &[DirProgress]) {
        let mut state = self.state.lock();
        match &self.bars {
            Some(bars) => {
                for dir in progress {
                    let bar = state.bars.entry(dir.path.clone()).or_insert_with(|| {
                        let style = ProgressStyle::with_template("{prefix} {bar:10} {wide_msg}");
                        let bar = bars.add(ProgressBar::new(0));
                        bar.set_prefix(printable(&dir.path.to_string_lossy()));
                        bar.with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
                    });
                    bar.set_length(dir.bytes.1);
                    bar.set_position(dir.bytes.0);
                    bar.set_message(format!("{}: {}, {}", dir.phase, time_left(dir), amounts(dir)));
                }
            }
            None => {
                if state.last_lines.elapsed() >= PLAIN_INTERVAL {
                    state.last_lines = Instant::now();
                    for dir in progress {
                        eprintln!("{}: {}: {}, {}", dir.path.display(), dir.phase, amounts(dir), time_left(dir));
                    }
                }
            }
        }
    }

    pub(super) fn finish(&self) {
        let state = self.state.lock();
        for bar in state.bars.values() {
            bar.finish_and_clear();
        }
    }
}

fn time_left(dir: &DirProgress) -> String {
    match dir.seconds_left {
        Some(seconds) => format!("{} left", HumanDuration(Duration::from_secs(seconds))),
        None => "remaining time not known yet".to_owned(),
    }
}

fn amounts(dir: &DirProgress) -> String {
    format!(
        "{} of {}, {} of {} segments, {} of {} partitions, {}/s",
        HumanBytes(dir.bytes.0),
        HumanBytes(dir.bytes.1),
        dir.segments.0,
        dir.segments.1,
        dir.partitions.0,
        dir.partitions.1,
        HumanBytes(dir.bytes_per_second),
    )
}

/// `properties` completes the commands in the hints.
pub(super) fn print_report(report: &RunReport, properties: Option<&Path>) {
    if !report.errors.is_empty() && !report.dirs.is_empty() && report.dirs.iter().all(is_wrong_directory) {
        return report.errors.iter().for_each(|error| eprintln!("trimtab: {}", describe_error(error)));
    }
    for dir in &report.dirs {
        print_dir(dir, report.check, properties);
    }
    let summary = match (report.outcome, report.check) {
        (Outcome::NothingToDo, _) => "nothing to do",
        (Outcome::Recovered, true) => "check only: recovery would succeed",
        (Outcome::Recovered, false) => "recovered",
        (Outcome::Failed, true) => "check only: recovery would fail",
        (Outcome::Failed, false) => "log recovery failed",
        (Outcome::Stopped, true) => "check only: stopped before the check was finished",
        (Outcome::Stopped, false) => "log recovery stopped before it was finished",
        (Outcome::Refused, true) => "check only: recovery would refuse a directory or partition",
        (Outcome::Refused, false) => "log recovery refused a directory or partition",
    };
    print_wrapped!("{summary} ({:.1} s, {})", report.duration_ms as f64 / 1000.0, count(report.threads, "thread"));
    if !report.errors.is_empty() {
        eprintln!("errors:");
        for error in &report.errors {
            eprintln!("  {}", describe_error(error));
        }
    }
}

/// Nothing was examined there, so the error is the whole report.
fn is_wrong_directory(dir: &DirReport) -> bool {
    let is_empty = dir.partitions.is_empty() && dir.warnings.is_empty();
    dir.state == DirState::Refused && is_empty && !dir.path.join("meta.properties").exists()
}

/// The report puts a directory before each error, and a refusal names it again.
fn describe_error(error: &str) -> String {
    let repeated = error.split_once(": ").filter(|(path, rest)| rest.starts_with(&format!("refused {path}")));
    printable(repeated.map_or(error, |(_, rest)| rest))
}

fn complete_hint(hint: &str, properties: Option<&Path>) -> String {
    match properties.and_then(Path::to_str).and_then(|path| shlex::try_quote(path).ok()) {
        Some(path) => hint.replace("--properties FILE", &format!("--properties {path}")),
        None => hint.to_owned(),
    }
}

/// The cuts of a partition that is not recovered are only in its warnings, so a check cannot give their total.
fn describe_cuts(dir: &DirReport, check: bool) -> String {
    let lost = HumanBytes(dir.partitions.iter().map(|partition| partition.lost_bytes()).sum());
    let is_complete =
        dir.partitions.iter().all(|one| matches!(one.state, PartitionState::Recovered | PartitionState::Skipped));
    match (check, is_complete) {
        (false, true) => format!("{lost} cut"),
        (false, false) => format!("{lost} cut so far"),
        (true, true) => format!("{lost} would be cut"),
        (true, false) if lost.0 == 0 => "total to cut unknown".to_owned(),
        (true, false) => format!("at least {lost} would be cut"),
    }
}

fn print_dir(dir: &DirReport, check: bool, properties: Option<&Path>) {
    let has_marker = dir.path.join(".kafka_cleanshutdown").exists();
    let state = match dir.state {
        DirState::Clean if !has_marker => "not checked",
        DirState::Refused if check => "would be refused",
        DirState::Failed if check => "would fail",
        DirState::Refused if has_marker => "refused",
        DirState::Failed if has_marker => "failed",
        DirState::Clean => "clean, nothing to do",
        DirState::Recovered => "recovered",
        DirState::WouldRecover => "would be recovered",
        DirState::Refused => "refused, no clean-shutdown marker",
        DirState::Failed => "failed, no clean-shutdown marker",
        DirState::Unfinished => "not finished, no clean-shutdown marker",
    };
    // A check changes nothing, so it must not report changes as made.
    let would_be = if check { "would be " } else { "" };
    let unflushed: usize = dir.partitions.iter().map(|partition| partition.unflushed_segments).sum();
    print_wrapped!("{}: {state}", printable(&dir.path.to_string_lossy()));
    if !dir.partitions.is_empty() {
        print_wrapped!(
            "  {}, {}, {} read, {} verified earlier, {}",
            count(dir.partitions.len(), "partition"),
            count(unflushed, "unflushed segment"),
            HumanBytes(dir.bytes_read),
            dir.segments_remembered,
            describe_cuts(dir, check),
        );
    }
    for partition in &dir.partitions {
        let name = printable(&partition.folder);
        if partition.state == PartitionState::Skipped {
            print_wrapped!("  {name}: skipped, scheduled for deletion");
        }
        for cut in &partition.cuts {
            print_wrapped!(
                "  {name}: segment {} {would_be}cut at byte {}, {} from offset {} on ({})",
                cut.segment,
                cut.at_byte,
                HumanBytes(cut.bytes),
                cut.next_offset,
                cut.why
            );
        }
        for removed in &partition.removed {
            print_wrapped!(
                "  {name}: segment {} {would_be}removed, {} ({})",
                removed.segment,
                HumanBytes(removed.bytes),
                removed.why
            );
        }
        for warning in &partition.warnings {
            print_wrapped!("  {name}: {}", printable(warning));
        }
    }
    for warning in &dir.warnings {
        print_wrapped!("  {}", printable(&complete_hint(warning, properties)));
    }
    if let Some(directory) = &dir.cut_folder {
        print_wrapped!("  the removed data is saved in {}", directory.display());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hint_has_the_given_properties_file() {
        let hint = complete_hint("`trimtab disk free --properties FILE`", Some(Path::new("my kafka/s.properties")));
        assert_eq!(hint, "`trimtab disk free --properties 'my kafka/s.properties'`");
    }
}
