//! One item of the plan, with everything that spoke.

use axum::Extension;
use axum::extract::{Path, State};
use maud::html;

use super::plan::list_at;
use super::{Answer, Here, protect_form, reasons, resource_size, story_of, tag, when};
use crate::Refusal;
use crate::access::{Grade, Who};
use crate::api::ListQuery;
use trimtab_runtime::clock::ago;

pub(crate) async fn item(State(console): Here, Extension(who): Extension<Who>, Path(id): Path<i64>) -> Answer {
    let index = console.looker.present().ok_or_else(|| Refusal::absent("plan yet"))?;
    let now_ms = index.head.now_ms;
    let found = console.candidate(index, id).await?.ok_or_else(|| Refusal::absent("such item in the newest plan"))?;
    let full = &found.full;
    let decision = serde_json::to_string_pretty(&full.decision).unwrap_or_default();
    let body = html! {
        p { a href="/plan" { "Plan" } " · " a href=(list_at(&ListQuery { namespace: Some(found.item.namespace.clone()), ..ListQuery::default() }, None)) { (found.item.namespace) } }
        h1 { (found.item.subject) }
        @if let Some(by) = &found.protected_by { p class="note good" { (by) " asked to leave it alone; executors do." } }
        section class="card" {
            div class="row spread" {
                h2 { (tag(&found.item.verdict)) " " @if found.item.acts { "frees " (resource_size(&found.item.subject, found.item.bytes)) } }
                a class="button" href=(story_of(&found.item.subject)) { "Its story" }
            }
            dl class="facts" {
                dt { "Kind" } dd { (found.item.kind) }
                @if !full.ledgers.is_empty() {
                    dt { "Ledgers that go" }
                    dd { (full.ledgers.iter().take(200).map(i64::to_string).collect::<Vec<_>>().join(", ")) @if full.ledgers.len() > 200 { " …" } }
                }
                @if let Some(holder) = &full.holder {
                    dt { "Held by" } dd { "cursor " strong { (holder.cursor) } " at " (holder.position) ": " (resource_size(&found.item.subject, holder.bytes)) ", since " (when(holder.since_ms)) " (" (ago(now_ms - holder.since_ms)) " ago)" }
                }
                @if let Some(decision) = &full.decision {
                    dt { "Not before" } dd { (when(decision.not_before_ms)) }
                    dt { "Not after" } dd { (when(decision.expires_ms)) }
                    @if let Some(consume) = &decision.consume {
                        dt { "Consumes" } dd { "subscription " strong { (consume.subscription) } " from " (consume.from) " up to and including " (consume.to) ": at most " (consume.messages) " messages or batches" }
                    }
                    dt { "Read in version" } dd { (decision.seen.version) ", written " (when(decision.seen.modified_ms)) }
                    dt { "Policy" } dd { code { (decision.policy) } }
                }
            }
        }
        section class="card" { h2 { "Every rule that spoke" } (reasons(&full.reasons)) }
        section class="card" { h2 { "Leave it alone" } (protect_form(&console, &who, &found.item.subject))
            @if who.grade < Grade::Operator { p class="quiet" { "That needs the role operator." } } }
        @if full.decision.is_some() {
            details class="card" { summary { "The decision as it would be carried out" } pre tabindex="0" { (decision) } }
        }
    };
    Ok(console.page(Some(&who), "/plan", &found.item.subject, None, body))
}
