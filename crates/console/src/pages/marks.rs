//! What is announced, and what is left alone.

use axum::Extension;
use axum::extract::{Query, State};
use maud::html;

use super::{Answer, Here, Just, protect_form, resource_size, story_of, when};
use crate::access::{Grade, Who};
use trimtab_runtime::clock::ago;

pub(crate) async fn marks(State(console): Here, Extension(who): Extension<Who>, Query(query): Query<Just>) -> Answer {
    let found = console.marks().await?;
    let now = console.parts.clock.now_ms();
    let body = html! {
        h1 { "Grace and protection" }
        section class="card" {
            h2 { "Announced to be acted on" }
            @if found.marks.is_empty() { p class="quiet" { "Nobody is in the grace period." } }
            @else {
                div class="scroll" { table class="stack" {
                    thead { tr { th { "Subscriber" } th { "Announced" } th { "Not before" } th class="n" { "Frees" } th { "Leave it alone" } } }
                    tbody {
                        @for mark in &found.marks {
                            tr {
                                td class="name" data-label="Subscriber" { a href=(story_of(&mark.subject)) { (mark.subject) } div class="quiet small" { (mark.says) } }
                                td class="when" data-label="Announced" { (when(mark.marked_ms)) }
                                td class="when" data-label="Not before" {
                                    @if let Some(at) = mark.not_before_ms {
                                        (when(at)) br; @if at > now { "in " (ago(at - now)) } @else { "over" }
                                    } @else { "not told in this record" }
                                }
                                td class="n" data-label="Frees" { (resource_size(&mark.subject, mark.bytes)) }
                                td data-label="Leave it alone" {
                                    @if let Some(by) = &mark.protected_by { "left alone: " (by) } @else { (protect_form(&console, &who, &mark.subject)) }
                                }
                            }
                        }
                    }
                } }
            }
        }
        section class="card" {
            h2 { "Left alone" }
            @if found.protections.is_empty() { p class="quiet" { "Nobody asked for anything to be left alone." } }
            @else {
                div class="scroll" { table class="stack" {
                    thead { tr { th { "What" } th { "Who asked" } th { "Until" } th { "Change it" } } }
                    tbody {
                        @for wish in &found.protections {
                            tr {
                                td class="name" data-label="What" { a href=(story_of(&wish.subject)) { (wish.subject) } }
                                td data-label="Who asked" { (wish.by) }
                                td class="when" data-label="Until" {
                                    @if let Some(until) = wish.until_ms { (when(until)) @if until <= now { " (over)" } } @else { "for ever" }
                                }
                                td { (console.button(&who, "/protect", &[("subject", &wish.subject), ("remove", "yes")], "Take back", Some("Let the rules judge it again?"))) }
                            }
                        }
                    }
                } }
            }
        }
        @if who.grade == Grade::Operator {
            section class="card" {
                h2 { "Leave something else alone" }
                form method="post" action="/protect" class="row" {
                    (console.form(&who))
                    label class="field" { "Name or glob" input name="subject" required placeholder="persistent://tenant/namespace/topic" size="44"; }
                    label class="field" { "Last day (empty: for ever)" input type="date" name="until"; }
                    button { "Protect" }
                }
            }
        }
    };
    Ok(console.page(Some(&who), "/marks", "Grace and protection", query.done.as_deref(), body))
}
