//! The safety limits, and recent scans and approved plans.

use axum::extract::Query;
use maud::{Markup, html};

use super::{Caller, FlashQuery, PageResult, count, format_bytes, format_time, signed, tag, timeline_url, totals};
use crate::Console;
use crate::access::User;
use crate::views::ScanView;

pub(crate) async fn limits(Caller(console, user): Caller, Query(query): Query<FlashQuery>) -> PageResult {
    let limits = console.limits().await?;
    let body = html! {
        h1 { "Safety limits" }
        section class="card" {
            h2 { "Maximum per scan or plan" }
            dl class="facts" {
                dt { "Actions" } dd { (limits.max_acts) }
                dt { "Bytes freed" } dd { (format_bytes(limits.max_bytes)) }
                dt { "Share of the scanned data" } dd { (format!("{:.0} %", limits.max_share * 100.0)) }
                dt { "Drop in scanned " (console.terms.resources()) }
                dd { (format!("{:.0} %", limits.max_shrink * 100.0)) }
            }
        }
        @if limits.scans.is_empty() { p class="card" { "No recent scan has proposed an action." } }
        @for scan in &limits.scans { (scan_card(&console, &user, scan)) }
    };
    Ok(console.site.page(Some(&user), "/limits", "Limits", query.done.as_deref(), body))
}

fn scan_card(console: &Console, user: &User, scan: &ScanView) -> Markup {
    let base = console.base();
    let (id, terms) = (scan.id.to_string(), console.terms);
    let (acts, ledgers, freed) = totals(scan.proposed);
    let begun = scan.id.get_timestamp().map(|at| {
        let (seconds, nanos) = at.to_unix();
        i64::try_from(seconds).unwrap_or(0) * 1000 + i64::from(nanos / 1_000_000)
    });
    html! {
        section class="card" {
            div class="row spread" {
                h2 {
                    @if scan.plan { "Plan " } @else { "Scan " }
                    (tag(&scan.state)) " " @if let Some(begun) = begun { (format_time(begun)) }
                }
                a href=(timeline_url(base, &id)) { code { (id) } }
            }
            @if let Some(why) = &scan.stopped {
                p class=(if scan.state == "stopped" { "note warn" } else { "quiet" }) {
                    @match (scan.state.as_str(), scan.plan) {
                        ("stopped", _) => {}
                        (_, true) => "Approved despite a safety limit: ",
                        (_, false) => "Confirmed after it was stopped: ",
                    }
                    (why)
                }
            }
            dl class="facts" {
                @if let Some([read, all]) = scan.shards { dt { "Read" } dd { (read) " of " (all) " shards" } }
                dt { "Proposed" } dd { (count(acts, "action")) ", " (terms.amount(ledgers, freed)) }
                dt { "Counted against the limits" }
                dd { (count(scan.used_acts, "action")) ", " (terms.size(signed(scan.used_bytes))) }
                @if !scan.outcomes.is_empty() {
                    dt { "Outcomes" }
                    dd {
                        @for (status, n) in &scan.outcomes { (n) " " (tag(status)) " " }
                        (terms.size(scan.freed_bytes)) " freed"
                    }
                }
                @if let Some(by) = &scan.by {
                    dt { @if scan.plan || scan.stopped.is_none() { "Approved by" } @else { "Confirmed by" } }
                    dd { (by) }
                }
                @if scan.incomplete { dt { "Incomplete" } dd { "some metadata could not be read" } }
            }
            div class="row" {
                @if scan.state == "stopped" {
                    @let question = format!("Execute {} of this stopped scan?", count(acts, "action"));
                    @let fields = [("id", id.as_str()), ("why", scan.stopped.as_deref().unwrap_or_default())];
                    (console.button(user, "/scans/confirm", &fields, "Confirm and execute", Some(&question)))
                } @else if scan.state != "under way" && scan.state != "finished" {
                    @let question = "Stop starting new actions? Actions in progress will finish.";
                    (console.button(user, "/scans/stop", &[("id", &id)], "Stop", Some(question)))
                }
            }
        }
    }
}
