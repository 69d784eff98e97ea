//! Recoveries of Kafka log directories.

use axum::extract::Query;
use maud::{Markup, html};

use super::{Caller, EmptyQuery, PageResult, count, format_bytes, format_time, tag, timeline_url};
use crate::views::{ProgressView, RecoveryView};
use trimtab_recovery_worker::LogDirProgress;
use trimtab_runtime::clock::ago;

pub(crate) async fn recovery(Caller(console, user): Caller, Query(_): Query<EmptyQuery>) -> PageResult {
    let base = console.base();
    let dirs = console.recoveries().await?;
    let body = html! {
        h1 { "Recovery" }
        p class="quiet small" role="status" data-said { "Reload the page to see the current progress." }
        div data-recovery { (recovery_cards(base, &dirs)) }
    };
    Ok(console.site.page(Some(&user), "/recovery", "Recovery", None, body))
}

/// The progress of running recoveries and a table of finished ones.
pub(crate) fn recovery_cards(base: &str, dirs: &[RecoveryView]) -> Markup {
    let (running, ended): (Vec<_>, Vec<_>) =
        dirs.iter().partition(|dir| ["under way", "no word"].contains(&&*dir.state));
    html! {
        @for dir in running { @if let Some(progress) = &dir.progress { (progress_card(dir, progress)) } }
        section class="card" {
            h2 { "Latest runs by log directory" }
            @if ended.is_empty() {
                p class="quiet" {
                    "No finished recovery is known to this console. See docs/kafka.md for where "
                    code { "trimtab recover" } " reports its results."
                }
            } @else {
                div class="scroll" { table class="stack" {
                    thead { tr {
                        th { "When" } th { "State" } th { "Log directory" } th class="n" { "Segments" }
                        th class="n" { "Truncated" } th { "Unclean partitions" }
                    } }
                    tbody { @for dir in ended { (result_row(base, dir)) } }
                } }
            }
        }
    }
}

fn result_row(base: &str, dir: &RecoveryView) -> Markup {
    html! {
        tr {
            td class="when" data-label="When" { (format_time(dir.at_ms)) }
            td data-label="State" { @if dir.state.is_empty() { (tag("under way")) } @else { (tag(&dir.state)) } }
            td class="name" data-label="Log directory" {
                (dir.host) " "
                @if dir.cut_bytes.is_some() { a href=(timeline_url(base, &dir.run)) { (dir.log_dir) } }
                @else { (dir.log_dir) }
                @if !dir.why.is_empty() { div class="quiet small" { (dir.why) } }
            }
            td class="n" data-label="Segments" { (dir.segments) }
            td class="n" data-label="Truncated" {
                @if let Some(cut) = dir.cut_bytes { (format_bytes(cut)) } @else { "not recorded here" }
            }
            td data-label="Partitions" {
                @if dir.cut_bytes.is_none() { "not recorded here" } @else if dir.partitions.is_empty() { "none" }
                @for (state, n) in &dir.partitions { (n) " " (tag(state)) " " }
            }
        }
    }
}

fn format_seconds(seconds: u64) -> String {
    ago(i64::try_from(seconds * 1000).unwrap_or(i64::MAX))
}

fn progress_card(dir: &RecoveryView, progress: &ProgressView) -> Markup {
    let LogDirProgress { finisher, check, phase, bytes: [read, all], segments, partitions, .. } = &progress.counters;
    let width = if *all == 0 { 0.0 } else { 1000.0 * *read as f64 / *all as f64 };
    html! {
        section class="card" {
            div class="row spread" {
                h2 { (tag(&dir.state)) " " (dir.log_dir) }
                span class="quiet small" {
                    (dir.host) ", " (finisher) ", since " (format_time(progress.counters.started_ms))
                }
            }
            @if let Some(silent) = progress.silent_s {
                p class="note warn" {
                    "No progress report for " (format_seconds(silent)) ", since " (format_time(dir.at_ms))
                    ": the run was killed or is unreachable. This is its last reported progress. "
                    "A new run resumes from there."
                }
            }
            svg class="bar" viewBox="0 0 1000 1" preserveAspectRatio="none" role="img"
                aria-label=(format!("{:.0} % read", width / 10.0)) {
                rect width=(format!("{width:.1}")) height="1" {}
            }
            dl class="facts" {
                dt { "Phase" } dd { (phase) @if *check { ", dry run" } }
                dt { "Read" }
                dd {
                    (format_bytes(*read)) " of " (format_bytes(*all)) ", "
                    (format_bytes(progress.counters.bytes_per_second)) "/s"
                }
                dt { "Segments" } dd { (segments[0]) " of " (segments[1]) }
                dt { "Partitions" } dd { (partitions[0]) " of " (partitions[1]) }
                @if progress.silent_s.is_none() {
                    dt { "Time remaining" }
                    dd { (progress.counters.seconds_left.map_or_else(|| "not known yet".to_owned(), format_seconds)) }
                }
                @if progress.counters.failed > 0 {
                    dt { "Not recovered" }
                    dd { (count(progress.counters.failed, "partition")) ": failed or refused" }
                }
            }
        }
    }
}
