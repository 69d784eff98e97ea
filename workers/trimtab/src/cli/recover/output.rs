//! Prints the progress and the report of `recover`.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use indicatif::{HumanBytes, HumanDuration, MultiProgress, ProgressBar, ProgressStyle};
use parking_lot::Mutex;
use trimtab_events::internal::count;
use trimtab_recovery::{DirProgress, DirReport, DirState, Outcome, PartitionState, RunReport};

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
                        let style = ProgressStyle::with_template("{prefix} {bar:30} {msg}");
                        let bar = bars.add(ProgressBar::new(0));
                        bar.set_prefix(dir.path.display().to_string());
                        bar.with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
                    });
                    bar.set_length(dir.bytes.1);
                    bar.set_position(dir.bytes.0);
                    bar.set_message(progress_text(dir));
                }
            }
            None => {
                if state.last_lines.elapsed() >= PLAIN_INTERVAL {
                    state.last_lines = Instant::now();
                    for dir in progress {
                        eprintln!("{}: {}", dir.path.display(), progress_text(dir));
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

fn progress_text(dir: &DirProgress) -> String {
    let left = match dir.seconds_left {
        Some(seconds) => format!("{} left", HumanDuration(Duration::from_secs(seconds))),
        None => "remaining time not known yet".to_owned(),
    };
    format!(
        "{}: {} of {}, {} of {} segments, {} of {} partitions, {}/s, {left}",
        dir.phase,
        HumanBytes(dir.bytes.0),
        HumanBytes(dir.bytes.1),
        dir.segments.0,
        dir.segments.1,
        dir.partitions.0,
        dir.partitions.1,
        HumanBytes(dir.bytes_per_second),
    )
}

pub(super) fn print_report(report: &RunReport) {
    for dir in &report.dirs {
        print_dir(dir, report.check);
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
    println!("{summary} ({:.1} s, {})", report.duration_ms as f64 / 1000.0, count(report.threads, "thread"));
    if !report.errors.is_empty() {
        eprintln!("{summary}:");
        for error in &report.errors {
            eprintln!("  {error}");
        }
    }
}

fn print_dir(dir: &DirReport, check: bool) {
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
    let lost: u64 = dir.partitions.iter().map(|partition| partition.lost_bytes()).sum();
    println!("{}: {state}", dir.path.display());
    if !dir.partitions.is_empty() {
        println!(
            "  {}, {}, {} read, {} verified earlier, {} {would_be}cut",
            count(dir.partitions.len(), "partition"),
            count(unflushed, "unflushed segment"),
            HumanBytes(dir.bytes_read),
            dir.segments_remembered,
            HumanBytes(lost),
        );
    }
    for partition in &dir.partitions {
        let name = &partition.folder;
        if partition.state == PartitionState::Skipped {
            println!("  {name}: skipped, scheduled for deletion");
        }
        for cut in &partition.cuts {
            println!(
                "  {name}: segment {} {would_be}cut at byte {}, {} from offset {} on ({})",
                cut.segment,
                cut.at_byte,
                HumanBytes(cut.bytes),
                cut.next_offset,
                cut.why
            );
        }
        for removed in &partition.removed {
            println!(
                "  {name}: segment {} {would_be}removed, {} ({})",
                removed.segment,
                HumanBytes(removed.bytes),
                removed.why
            );
        }
        for warning in &partition.warnings {
            println!("  {name}: {warning}");
        }
    }
    for warning in &dir.warnings {
        println!("  {warning}");
    }
    if let Some(directory) = &dir.cut_folder {
        println!("  the removed data is saved in {}", directory.display());
    }
}
