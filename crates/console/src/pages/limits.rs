//! Limits, and the scans and plans that are held against them.

use axum::Extension;
use axum::extract::{Query, State};
use maud::{Markup, html};

use super::{Answer, Here, Just, bytes, count, story_of, tag, unsigned, when};
use crate::Console;
use crate::access::Who;
use crate::approve::totals;
use crate::views::ScanView;

pub(crate) async fn limits(State(console): Here, Extension(who): Extension<Who>, Query(query): Query<Just>) -> Answer {
    let limits = console.limits().await?;
    let body = html! {
        h1 { "Limits" }
        section class="card" {
            h2 { "What one scan, or one plan, may do" }
            dl class="facts" {
                dt { "Acts" } dd { (limits.max_acts) }
                dt { "Bytes" } dd { (unsigned(limits.max_bytes)) }
                dt { "Share of what was seen" } dd { (format!("{:.0} %", limits.max_share * 100.0)) }
                dt { "Fewer topics than before" } dd { (format!("{:.0} %", limits.max_shrink * 100.0)) }
            }
        }
        @if limits.scans.is_empty() { p class="card" { "No scan has proposed anything lately." } }
        @for scan in &limits.scans { (scan_card(&console, &who, scan)) }
    };
    Ok(console.page(Some(&who), "/limits", "Limits", query.done.as_deref(), body))
}

fn scan_card(console: &Console, who: &Who, scan: &ScanView) -> Markup {
    let id = scan.id.to_string();
    let (acts, ledgers, freed) = totals(scan.proposed);
    let begun = scan.id.get_timestamp().map(|at| {
        let (seconds, nanos) = at.to_unix();
        i64::try_from(seconds).unwrap_or(0) * 1000 + i64::from(nanos / 1_000_000)
    });
    html! {
        section class="card" {
            div class="row spread" {
                h2 { @if scan.plan { "Plan " } @else { "Scan " } (tag(&scan.state)) " " @if let Some(begun) = begun { (when(begun)) } }
                a href=(story_of(&id)) { code { (id) } }
            }
            @if let Some(why) = &scan.stopped {
                p class=(if scan.state == "stopped" { "note warn" } else { "quiet" }) {
                    @match (scan.state.as_str(), scan.plan) {
                        ("stopped", _) => {}
                        (_, true) => "Approved although a limit was crossed: ",
                        (_, false) => "Confirmed although a limit was crossed: ",
                    }
                    (why)
                }
            }
            dl class="facts" {
                @if let Some([read, all]) = scan.shards { dt { "Read" } dd { (read) " of " (all) " shards" } }
                dt { "Proposes" } dd { (count(acts, "act", "acts")) ", " (count(ledgers, "ledger", "ledgers")) ", " (bytes(freed)) }
                dt { "Used of the limits" } dd { (count(scan.used_acts, "act", "acts")) ", " (unsigned(scan.used_bytes)) }
                @if !scan.outcomes.is_empty() {
                    dt { "Came of it" } dd { @for (status, n) in &scan.outcomes { (n) " " (tag(status)) " " } (bytes(scan.freed_bytes)) " freed" }
                }
                @if let Some(by) = &scan.by { dt { @if scan.plan || scan.stopped.is_none() { "Approved by" } @else { "Confirmed by" } } dd { (by) } }
                @if scan.incomplete { dt { "Incomplete" } dd { "not everything could be read" } }
            }
            div class="row" {
                @if scan.state == "stopped" {
                    @let asks = format!("Let its {} be carried out although it was stopped?", count(acts, "act", "acts"));
                    (console.button(who, "/scans/confirm", &[("id", &id), ("why", scan.stopped.as_deref().unwrap_or_default())],
                        "Confirm: let it be carried out", Some(&asks)))
                } @else if scan.state != "under way" && scan.state != "finished" {
                    (console.button(who, "/scans/stop", &[("id", &id)], "Stop it", Some("Let nothing more of it begin? What is under way comes to its end.")))
                }
            }
        }
    }
}
