//! The summary that a user reviews before approving a plan.

use std::collections::BTreeMap;

use axum::extract::Query;
use maud::{Markup, html};
use trimtab_events::Verdict;
use trimtab_runtime::internal::printable;
use trimtab_runtime::worker::Failure;
use trimtab_scanner::internal::view::{Action, Block, Detail, LOSSES_TITLE};

use super::plan::{left_out_cause, side_effects};
use super::plan_file::file_section;
use super::plan_notes::waiting_actions;
use super::plan_view::{blocks, plain_points, rest_section, unsecured_warning};
use super::storage::storage_figures;
use super::{Caller, EmptyQuery, PageResult, Terms, count, format_time, resource_size, tag, totals};
use crate::access::{Grade, User};
use crate::approve::Obstacles;
use crate::plan_index::{Item, PlanIndex, SelectedItems};
use crate::planner::Review;
use crate::{Console, HttpError};

/// The maximum number of items per group on the page.
const MAX_LISTED: usize = 100;
/// The maximum number of items per group in the confirmation dialog.
const MAX_IN_DIALOG: usize = 8;

pub(crate) async fn approve(Caller(console, user): Caller, Query(_): Query<EmptyQuery>) -> PageResult {
    let base = console.base();
    let runner = console.plan_runner.clone();
    let review = console.blocking(move || runner.review(MAX_LISTED)).await?.ok_or_else(HttpError::no_plan)?;
    let Review { index, selection, items: named, .. } = &review;
    let Obstacles { blocker, limit } = console.obstacles(index, selection).await?;
    let (acts, ledgers, freed) = totals(selection.freed);
    let (id, terms) = (index.scan.id.to_string(), console.terms);
    let (of, selected) = (index.clone(), selection.clone());
    let losses = console.blocking(move || of.losses_of(&selected)).await?;
    let losses = losses.describe(&index.notes_of(selection), terms.system(), Detail::Brief);
    let (of, listed) = (index.clone(), named.clone());
    let discards = console.blocking(move || read_discards(&of, &listed, terms)).await?;
    let mut question = confirmation_text(&review, &losses, terms);
    let target = console.filter.as_ref().map(|filter| &filter.target);
    if let Some(target) = target {
        question = format!("Target {target}: {question}");
    }
    let body = html! {
        p { a href={ (base) "/plan?acts=true" } { "Back to the plan to exclude items" } }
        h1 { "Approve this plan" @if let Some(target) = target { " for " (target) } }
        section class="card" {
            p class="big" { (terms.size(freed)) }
            p class="quiet" {
                @if terms.has_ledgers() { "in " (count(ledgers, "ledger")) ", " }
                "by " (count(acts, "action"))
                @if selection.marks > 0 { "; " (terms.count_stale(selection.marks)) " to mark" }
                @if selection.left_out > 0 { "; " (count(selection.left_out, "item")) " excluded" }
            }
            (waiting_actions(index))
            (storage_figures(index.selected_storage()))
            @for warning in &index.notes.warnings { p class="note warn" { "Warning: " (warning) } }
            @if !losses.is_empty() { div class="note warn" id="losses" { h2 { (LOSSES_TITLE) } (blocks(&losses)) } }
            (unsecured_warning(base, index))
            @if !index.head.complete {
                p class="note warn" { "Some metadata could not be read: " (index.head.problems.join("; ")) }
            }
            @if let Some(why) = &blocker {
                p class="note warn" { "This plan cannot be approved: " (why) "." }
            } @else if user.grade < Grade::Operator {
                p class="note" { "Approval requires the operator role; you are a viewer." }
            } @else {
                form method="post" action={ (base) "/plan/approve" } data-confirm=(question) {
                    (console.site.form(&user))
                    input type="hidden" name="plan" value=(id);
                    input type="hidden" name="digest" value=(selection.digest);
                    @if let Some(why) = &limit {
                        p class="note warn" { "This plan exceeds a safety limit: " (why) "." }
                        p { label class="row" {
                            input type="checkbox" name="although" value="yes" required;
                            "Override the limit and execute the plan"
                        } }
                    }
                    button class="main" { "Approve as " (user.name) }
                }
            }
            p class="quiet small" {
                "Only the decisions below are executed. Each is revalidated immediately before its action, and "
                "protected resources are skipped. Your approval is written to the audit log before the first action."
            }
        }
        @if !selection.ids.is_empty() { (file_section(&console, &review)) }
        (item_table(base, &discards, "Actions", &named.acts, acts, "/plan?acts=true"))
        @let marked = format!("/plan?verdict={}", Verdict::Mark.name());
        (item_table(base, &discards, "Marked as stale, with no action in this plan", &named.marks,
            selection.marks, &marked))
        (item_table(base, &discards, "Excluded", &named.left_out, selection.left_out, "/plan?acts=true"))
        (other_exclusions(&console, &user, &review))
        (rest_section(&console, index))
        section class="card" {
            h2 { "Plan details" }
            dl class="facts" {
                dt { "Cluster" } dd { code { (index.head.cluster) } }
                dt { "Scope" } dd { (index.head.scope) ", as of " (format_time(index.head.now_ms)) }
                dt { "Expires" } dd { (format_time(index.head.expires_ms)) }
                dt { "Policy" } dd { code { (index.head.policy) } }
                dt { "Plan" } dd { code { (id) } }
                dt { "Selection" } dd { code { (selection.digest) } }
            }
        }
    };
    Ok(console.site.page(Some(&user), "/plan", "Approve this plan", None, body))
}

/// The unacknowledged data that the listed actions discard, by the number of the item.
fn read_discards(index: &PlanIndex, listed: &SelectedItems, terms: Terms) -> Result<BTreeMap<i64, String>, Failure> {
    let mut all = BTreeMap::new();
    for id in listed.acts.iter().chain(&listed.marks).chain(&listed.left_out).map(|item| item.id) {
        if let Some((_, item)) = index.item(id)?
            && let Some(decision) = &item.decision
        {
            let [_, _, discards] = Action::new(&item, decision).cells(terms.system());
            all.extend((!discards.is_empty()).then_some((id, discards)));
        }
    }
    Ok(all)
}

/// The exclusions without a checkbox. Those that keep a listed action out come first.
fn other_exclusions(console: &Console, user: &User, review: &Review) -> Markup {
    let (plan, back) = (review.index.scan.id.to_string(), format!("{}/plan/approve", console.base()));
    let mut all = Vec::from_iter(&review.other_exclusions);
    all.sort_by_cached_key(|(name, _)| {
        review.items.left_out.iter().all(|item| item.left_out_with.as_ref() != Some(name))
    });
    html! {
        @if !all.is_empty() {
            section class="card" {
                h2 { "Excluded earlier, with no action in this plan: " (all.len()) }
                @for (name, by) in all.iter().take(MAX_LISTED) {
                    div class="row spread" {
                        p { code { (name) } ", by " (by) }
                        @let fields = [("plan", plan.as_str()), ("include", name), ("back", &back)];
                        (console.button(user, "/plan/choose", &fields, "Include again", None))
                    }
                }
            }
        }
    }
}

/// The text of the confirmation dialog, which names as many items as fit.
fn confirmation_text(review: &Review, losses: &[Block], terms: Terms) -> String {
    let Review { index, selection, items: named, .. } = review;
    let (acts, ledgers, freed) = totals(selection.freed);
    let mut message = format!("Execute {} to free {}", count(acts, "action"), terms.amount(ledgers, freed));
    if selection.marks > 0 {
        message += &format!(", and mark {}", terms.count_stale(selection.marks));
    }
    message += "?\n";
    if !losses.is_empty() {
        message += &format!("\n{LOSSES_TITLE}:\n{}", plain_points(losses));
    }
    for warning in index.notes.warnings.iter().take(MAX_IN_DIALOG) {
        message += &format!("\nWarning: {}\n", printable(warning));
    }
    for (what, items, all) in [
        ("Actions", &named.acts, acts),
        ("Marked", &named.marks, selection.marks),
        ("Excluded", &named.left_out, selection.left_out),
    ] {
        let some: Vec<&str> = items.iter().take(MAX_IN_DIALOG).map(|item| item.subject.as_str()).collect();
        if !some.is_empty() {
            message += &format!("\n{what}: {}{}", printable(&some.join(", ")), and_more(some.len(), all));
        }
    }
    message
}

fn and_more(shown: usize, all: u64) -> String {
    let more = all.saturating_sub(shown as u64);
    if more > 0 { format!(", and {more} more") } else { String::new() }
}

/// A table of the largest items of a group.
fn item_table(
    base: &str,
    discards: &BTreeMap<i64, String>,
    title: &str,
    items: &[Item],
    all: u64,
    list: &str,
) -> Markup {
    html! {
        @if !items.is_empty() {
            section class="card" {
                h2 { (title) ": " (all) }
                div class="scroll" { table class="stack" {
                    thead { tr {
                        th { "Name" } th { "Verdict" } th class="n" { "Frees" } th class="n" { "Discards" }
                        th { "Reason" }
                    } }
                    tbody {
                        @for item in items {
                            tr {
                                td class="name" data-label="Name" {
                                    a href=(format!("{base}/plan/item/{}", item.id)) { (item.subject) }
                                    (left_out_cause(item.left_out_with.as_deref()))
                                }
                                td data-label="Verdict" { (tag(&item.verdict)) }
                                td class="n" data-label="Frees" { (resource_size(&item.subject, item.bytes)) }
                                td class="n" data-label="Discards" {
                                    (discards.get(&item.id).map_or("none", String::as_str))
                                }
                                td data-label="Reason" { (item.says) (side_effects(item.load_effects.as_deref())) }
                            }
                        }
                    }
                } }
                @if all > items.len() as u64 {
                    p class="quiet small" {
                        "Only the largest items are shown. " a href={ (base) (list) } { "Show all" }
                    }
                }
            }
        }
    }
}
