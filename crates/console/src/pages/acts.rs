//! What was and is carried out.

use axum::Extension;
use axum::extract::{Query, State};
use maud::{Markup, html};
use serde::Deserialize;
use sha2::{Digest, Sha256};

use super::{Answer, Here, bytes, count, escaped, hearing_note, resource_size, story_of, tag, when};
use crate::access::Who;
use crate::api::ActsQuery;
use crate::views::{ActView, ApprovedView, PAGE};
use trimtab_runtime::journal::hex;

pub(crate) async fn acts(
    State(console): Here,
    Extension(who): Extension<Who>,
    Query(query): Query<ActsPage>,
) -> Answer {
    let before = ActsQuery { before: query.before.clone() }.before()?;
    let found = console.acts(before).await?;
    let first = before.is_none();
    let approved = console.approved(1).await?.pop();
    let body = html! {
        h1 { "Acts" }
        div data-approved { @if let Some(approved) = &approved { (approved_card(approved)) } }
        section class="card" { (acts_table(&found.acts, PAGE, first)) }
        nav class="pager" aria-label="Pages of the list" {
            @if !first { a class="button" href="/acts" { "Newest" } }
            @if let Some(next) = &found.next { a class="button" rel="next" href=(format!("/acts?before={}", escaped(next))) { "Older" } }
        }
        (hearing_note(console.hearing().as_ref()))
        (console.record_note(&who, "/acts"))
    };
    Ok(console.page(Some(&who), "/acts", "Acts", query.done.as_deref(), body))
}

/// How the plan goes that was approved last.
pub(crate) fn approved_card(approved: &ApprovedView) -> Markup {
    let ApprovedView { plan, by, at_ms, decisions, came, freed_bytes, ended } = approved;
    html! {
        section class="card" {
            h2 { "The plan that " (by) " approved at " (when(*at_ms)) }
            p {
                (count(*decisions, "decision", "decisions")) ": "
                @for (what, n) in came { (n) " " (tag(what)) " " }
                (bytes(*freed_bytes)) " freed. "
                @if *ended { "It came to its end." } @else { "It goes on." }
            }
            p class="quiet small" {
                a href=(story_of(&plan.to_string())) { "Plan " code { (plan) } }
                @if !ended { " · " a href="/limits" { "To the page on which it can be stopped" } }
            }
        }
    }
}

/// Which acts, and what was just done.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct ActsPage {
    before: Option<String>,
    done: Option<String>,
}

/// What an act's row is known by on a page.
pub(crate) fn row_id(act: &ActView) -> String {
    let mark = Sha256::digest(format!("{}/{}", act.decision, act.scan));
    format!("act-{}", &hex(&mark)[..16])
}

/// An act in the table of acts.
pub(crate) fn act_row(act: &ActView) -> Markup {
    html! {
        tr id=(row_id(act)) {
            td class="when" data-label="When" { (when(act.at_ms)) }
            td data-label="Status" { (tag(&act.status)) }
            td data-label="What" { (act.verdict) }
            td class="n" data-label="Freed" {
                @if act.status == "under way" { span class="quiet" { (resource_size(&act.subject, act.predicted_bytes)) " to go" } } @else { (resource_size(&act.subject, act.bytes)) }
            }
            td class="name" data-label="On" {
                a href=(story_of(&act.subject)) { (act.subject) }
                @if act.status != "done" && !act.why.is_empty() { div class="quiet small" { (act.why) } }
            }
        }
    }
}

pub(super) fn acts_table(acts: &[ActView], most: usize, live: bool) -> Markup {
    html! {
        @if live { p class="quiet small" role="status" data-said { "Load the page again to see what is new." } }
        div class="scroll" {
            table class="stack" {
                thead { tr { th { "When" } th { "Status" } th { "What" } th class="n" { "Freed" } th { "On" } } }
                tbody data-live=[live.then_some(most)] {
                    @for act in acts { (act_row(act)) }
                    @if acts.is_empty() { tr data-nothing { td colspan="5" class="quiet" { "Nothing was carried out yet." } } }
                }
            }
        }
    }
}
