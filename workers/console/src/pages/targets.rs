//! The list of targets, with their totals.

use std::sync::Arc;

use axum::Extension;
use axum::extract::{Query, State};
use maud::{Markup, html};
use trimtab_runtime::internal::systems::Profile;
use trimtab_runtime::values::show_bytes;

use super::{EmptyQuery, Terms, count, format_time, tag};
use crate::ConsoleGroup;
use crate::access::User;
use crate::site::base_of;
use crate::views::{Attention, TargetState, TargetView, TargetsView};

pub(crate) async fn targets(
    State(group): State<Arc<ConsoleGroup>>,
    Extension(user): Extension<User>,
    Query(_): Query<EmptyQuery>,
) -> Markup {
    let TargetsView { targets, total } = group.targets().await;
    let has_plan = targets.iter().any(|target| target.plan.is_some());
    let reclaimable = size(
        targets.iter().any(|one| one.plan.as_ref().is_some_and(|plan| plan.bytes.is_some())).then_some(total.bytes),
    );
    let freed = size(targets.iter().any(|target| target.freed_bytes.is_some()).then_some(total.freed_bytes));
    let body = html! {
        h1 { "All targets" }
        section class="card" {
            p class="big" { (reclaimable) }
            p class="quiet" {
                @if has_plan { "reclaimable by " (count(total.actions, "action")) " in the latest plans." }
                @else { "There is no plan yet." }
            }
            @if !total.partial.is_empty() {
                p class="note warn" {
                    "The totals are partial: figures are unknown or incomplete for " (total.partial.join(", ")) "."
                }
            }
            div class="scroll" { table class="stack" {
                thead { tr {
                    th { "Target" } th { "System" } th { "State" } th { "Latest plan" } th class="n" { "Actions" }
                    th class="n" { "Reclaimable" } th class="n" { "Freed" } th { "Needs attention" }
                } }
                tbody {
                    @for target in &targets { (target_row(target)) }
                    tr {
                        td colspan="4" { strong { "Total" @if !total.partial.is_empty() { " (partial)" } } }
                        td class="n" data-label="Actions" { @if has_plan { (total.actions) } @else { "unknown" } }
                        td class="n" data-label="Reclaimable" { (reclaimable) }
                        td class="n" data-label="Freed" { (freed) }
                        td {}
                    }
                }
            } }
            p class="quiet small" {
                "Sizes are for one replica. Freed counts the actions that this console lists. For tiered storage, it "
                "means deletion requested."
            }
        }
    };
    group.site.page(Some(&user), "/", "All targets", None, body)
}

fn size(bytes: Option<i64>) -> String {
    bytes.map_or_else(|| "unknown".to_owned(), show_bytes)
}

fn target_row(target: &TargetView) -> Markup {
    let (base, plan) = (base_of(&target.name), target.plan.as_ref());
    let mut found = target.attention.as_ref().map(|all| conditions(all, target.system)).unwrap_or_default();
    if plan.is_some_and(|plan| plan.exceeds_limit && plan.approved_by.is_none()) {
        found.push(("/plan/approve", "The plan exceeds a safety limit".to_owned()));
    }
    let state = match target.state {
        TargetState::Unknown => "unknown",
        TargetState::Planning => "planning",
        TargetState::Connected => "connected",
    };
    html! {
        tr {
            td class="word" data-label="Target" { a href={ (base) "/" } { (target.name) } }
            td class="word" data-label="System" { (target.system.title) }
            td data-label="State" {
                @if target.state == TargetState::Unknown { span class="tag bad" { (state) } } @else { (tag(state)) }
            }
            td class="when" data-label="Latest plan" {
                @if let Some(plan) = plan {
                    a href={ (base) "/plan?acts=true" } { (format_time(plan.now_ms)) }
                    @if !plan.complete { " " span class="tag warn" { "incomplete" } }
                    @if let Some(by) = &plan.approved_by { div class="small" { "approved by " (by) } }
                } @else { "none" }
            }
            td class="n" data-label="Actions" { @if let Some(plan) = plan { (plan.actions) } @else { "unknown" } }
            td class="n" data-label="Reclaimable" { (size(plan.and_then(|plan| plan.bytes))) }
            td class="n" data-label="Freed" { (size(target.freed_bytes)) }
            td class="name" data-label="Needs attention" {
                @if let Some(cause) = &target.cause { div { (cause) } }
                @for (page, text) in &found { div { a href={ (base) (page) } { (text) } } }
                @if found.is_empty() && target.cause.is_none() { "nothing" }
            }
        }
    }
}

/// The page and the text of each condition.
fn conditions(attention: &Attention, system: &'static Profile) -> Vec<(&'static str, String)> {
    let Attention { stopped, marked, dead_letters, damaged } = *attention;
    let dead = match dead_letters {
        Some(0) => None,
        Some(dead) => Some(count(dead, "dead letter")),
        None => Some("Dead letters cannot be read".to_owned()),
    };
    let all = [
        ("/limits", stopped.then(|| "The last scan is stopped".to_owned())),
        ("/acts", (damaged > 0).then(|| "The audit log failed verification".to_owned())),
        ("/dead", dead),
        ("/marks", (marked > 0).then(|| format!("{} in the grace period", Terms::of(system).count_stale(marked)))),
    ];
    all.into_iter().filter_map(|(page, text)| Some((page, text?))).collect()
}
