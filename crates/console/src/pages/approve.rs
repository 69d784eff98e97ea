//! Summing a plan up, for who approves it.

use axum::Extension;
use axum::extract::{Query, State};
use maud::{Markup, html};
use trimtab_events::Verdict;

use super::{Answer, Here, Nothing, bytes, count, resource_size, tag, when};
use crate::Refusal;
use crate::access::{Grade, Who};
use crate::approve::{Obstacles, totals};
use crate::index::{Item, Named, Selection};

/// Names of each sort on the page.
const NAMED: usize = 100;
/// Names of each sort in the question before the act.
const ASKED: usize = 8;

pub(crate) async fn approve(State(console): Here, Extension(who): Extension<Who>, Query(_): Query<Nothing>) -> Answer {
    let index = console.looker.present().ok_or_else(|| Refusal::absent("plan yet"))?;
    let of = index.clone();
    let (selection, named) = console.blocking(move || of.summed_up(NAMED)).await?;
    let Obstacles { never, limit } = console.obstacles(&index, &selection).await?;
    let (acts, ledgers, freed) = totals(selection.proposed);
    let id = index.scan.id.to_string();
    let body = html! {
        p { a href="/plan?acts=true" { "Back to the plan, to leave something out" } }
        h1 { "Approve this plan" }
        section class="card" {
            p class="big" { (bytes(freed)) }
            p class="quiet" {
                "in " (count(ledgers, "ledger", "ledgers")) ", by " (count(acts, "act", "acts"))
                @if selection.marks > 0 { "; " (count(selection.marks, "stale subscriber", "stale subscribers")) " announced" }
                @if selection.left_out > 0 { "; " (count(selection.left_out, "item", "items")) " left out" }
            }
            @if !index.head.complete { p class="note warn" { "Not everything could be read: " (index.head.problems.join("; ")) } }
            @if let Some(why) = &never {
                p class="note warn" { "It cannot be approved: " (why) "." }
            } @else if who.grade < Grade::Operator {
                p class="note" { "To approve it needs the role operator; you are a viewer." }
            } @else {
                form method="post" action="/plan/approve" data-confirm=(asks(&selection, &named)) {
                    (console.form(&who))
                    input type="hidden" name="plan" value=(id);
                    input type="hidden" name="digest" value=(selection.digest);
                    @if let Some(why) = &limit {
                        p class="note warn" { "A limit stops this before the first act, unless you allow it here: " (why) "." }
                        p { label class="row" { input type="checkbox" name="although" value="yes" required; "Carry it out although it crosses the limit" } }
                    }
                    button class="main" { "Approve as " (who.name) }
                }
            }
            p class="quiet small" {
                "Exactly the decisions below are carried out, each only while it is still true: everything is read and decided again right before its act, "
                "and what somebody asked to leave alone is left alone. Who approved is in the record before the first call."
            }
        }
        (names("Acted on", &named.acts, acts, "/plan?acts=true"))
        (names("Announced, and not acted on by this plan", &named.marks, selection.marks, &format!("/plan?verdict={}", Verdict::Mark.name())))
        (names("Left out", &named.left_out, selection.left_out, "/plan?acts=true"))
        section class="card" {
            h2 { "The plan" }
            dl class="facts" {
                dt { "Cluster" } dd { code { (index.head.cluster) } }
                dt { "Looked at" } dd { (index.head.scope) ", ages count from " (when(index.head.now_ms)) }
                dt { "To be approved before" } dd { (when(index.head.expires_ms)) }
                dt { "Policy" } dd { code { (index.head.policy) } }
                dt { "Plan" } dd { code { (id) } }
                dt { "Digest" } dd { code { (selection.digest) } }
                dt { "Its file" } dd { code { (index.file.display()) } }
            }
        }
    };
    Ok(console.page(Some(&who), "/plan", "Approve this plan", None, body))
}

/// What a person is asked once more: by name, as far as a question can.
fn asks(selection: &Selection, named: &Named) -> String {
    let (acts, _, freed) = totals(selection.proposed);
    let mut says = format!("Carry out {} to free {}", count(acts, "act", "acts"), bytes(freed));
    if selection.marks > 0 {
        says += &format!(", and announce {}", count(selection.marks, "subscriber", "subscribers"));
    }
    says += "?\n";
    for (what, items, all) in [
        ("Acted on", &named.acts, acts),
        ("Announced", &named.marks, selection.marks),
        ("Left out", &named.left_out, selection.left_out),
    ] {
        let some: Vec<&str> = items.iter().take(ASKED).map(|item| item.subject.as_str()).collect();
        if !some.is_empty() {
            says += &format!("\n{what}: {}{}", some.join(", "), and_more(some.len(), all));
        }
    }
    says
}

fn and_more(shown: usize, all: u64) -> String {
    let more = all.saturating_sub(shown as u64);
    if more > 0 { format!(", and {more} more") } else { String::new() }
}

/// The largest of a sort, by name.
fn names(title: &str, items: &[Item], all: u64, list: &str) -> Markup {
    html! {
        @if !items.is_empty() {
            section class="card" {
                h2 { (title) ": " (all) }
                div class="scroll" { table class="stack" {
                    thead { tr { th { "Name" } th { "What" } th class="n" { "Frees" } th { "Why" } } }
                    tbody {
                        @for item in items {
                            tr {
                                td class="name" data-label="Name" { a href=(format!("/plan/item/{}", item.id)) { (item.subject) } }
                                td data-label="What" { (tag(&item.verdict)) }
                                td class="n" data-label="Frees" { (resource_size(&item.subject, item.bytes)) }
                                td data-label="Why" { (item.says) }
                            }
                        }
                    }
                } }
                @if all > items.len() as u64 { p class="quiet small" { "The largest of them. " a href=(list) { "All of them" } } }
            }
        }
    }
}
