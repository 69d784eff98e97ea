//! Recoveries of log dirs.

use axum::Extension;
use axum::extract::{Query, State};
use maud::{Markup, html};

use super::{Answer, Here, Nothing, count, story_of, tag, unsigned, when};
use crate::access::Who;
use crate::views::{ProgressView, RecoveryView};
use trimtab_recovery_worker::Stand;
use trimtab_runtime::clock::ago;

pub(crate) async fn recovery(State(console): Here, Extension(who): Extension<Who>, Query(_): Query<Nothing>) -> Answer {
    let dirs = console.recoveries().await?;
    let body = html! {
        h1 { "Recovery" }
        p class="quiet small" role="status" data-said { "Load the page again to see how far it is." }
        div data-recovery { (recovery_cards(&dirs)) }
    };
    Ok(console.page(Some(&who), "/recovery", "Recovery", None, body))
}

/// What goes on, and what came of others.
pub(crate) fn recovery_cards(dirs: &[RecoveryView]) -> Markup {
    let (going, ended): (Vec<_>, Vec<_>) = dirs.iter().partition(|dir| ["under way", "no word"].contains(&&*dir.state));
    html! {
        @for dir in going { @if let Some(progress) = &dir.progress { (progress_card(dir, progress)) } }
        section class="card" {
            h2 { "Log dirs, by their last run" }
            @if ended.is_empty() { p class="quiet" { "No recovery that has ended is known here. What " code { "trimtab recover" } " tells, and to whom, is in docs/recovery.md." } }
            @else {
                div class="scroll" { table class="stack" {
                    thead { tr { th { "When" } th { "State" } th { "Log dir" } th class="n" { "Segments" } th class="n" { "Cut" } th { "Partitions that were not clean" } } }
                    tbody {
                        @for dir in ended {
                            tr {
                                td class="when" data-label="When" { (when(dir.at_ms)) }
                                td data-label="State" { @if dir.state.is_empty() { (tag("under way")) } @else { (tag(&dir.state)) } }
                                td class="name" data-label="Log dir" {
                                    (dir.host) " "
                                    @if dir.cut_bytes.is_some() { a href=(story_of(&dir.run)) { (dir.log_dir) } } @else { (dir.log_dir) }
                                    @if !dir.why.is_empty() { div class="quiet small" { (dir.why) } }
                                }
                                td class="n" data-label="Segments" { (dir.segments) }
                                td class="n" data-label="Cut" { @if let Some(cut) = dir.cut_bytes { (unsigned(cut)) } @else { "not recorded here" } }
                                td data-label="Partitions" {
                                    @if dir.cut_bytes.is_none() { "not recorded here" } @else if dir.partitions.is_empty() { "none" }
                                    @for (state, n) in &dir.partitions { (n) " " (tag(state)) " " }
                                }
                            }
                        }
                    }
                } }
            }
        }
    }
}

fn progress_card(dir: &RecoveryView, progress: &ProgressView) -> Markup {
    let Stand { finisher, check, phase, bytes: [read, all], segments, partitions, .. } = &progress.stand;
    let width = if *all == 0 { 0.0 } else { 1000.0 * *read as f64 / *all as f64 };
    html! {
        section class="card" {
            div class="row spread" {
                h2 { (tag(&dir.state)) " " (dir.log_dir) }
                span class="quiet small" { (dir.host) ", " (finisher) ", since " (when(progress.stand.started_ms)) }
            }
            @if let Some(silent) = progress.silent_s {
                p class="note warn" {
                    "No word from it for " (ago(i64::try_from(silent * 1000).unwrap_or(i64::MAX))) ", since " (when(dir.at_ms))
                    ": it was killed, or is cut off. This is how far it was then. A new run goes on where it was."
                }
            }
            svg class="bar" viewBox="0 0 1000 1" preserveAspectRatio="none" role="img" aria-label=(format!("{:.0} % read", width / 10.0)) {
                rect width=(format!("{width:.1}")) height="1" {}
            }
            dl class="facts" {
                dt { "Phase" } dd { (phase) @if *check { ", looks only" } }
                dt { "Read" } dd { (unsigned(*read)) " of " (unsigned(*all)) ", " (unsigned(progress.stand.bytes_per_second)) "/s" }
                dt { "Segments" } dd { (segments[0]) " of " (segments[1]) }
                dt { "Partitions" } dd { (partitions[0]) " of " (partitions[1]) }
                @if progress.silent_s.is_none() {
                    dt { "Left" } dd { @match progress.stand.seconds_left { Some(s) => (ago(i64::try_from(s * 1000).unwrap_or(i64::MAX))), None => "not known yet" } }
                }
                @if progress.stand.failed > 0 { dt { "Not recovered" } dd { (count(progress.stand.failed, "partition", "partitions")) ": failed or refused" } }
            }
        }
    }
}
