//! One act, one name, one scan, from its record.

use axum::Extension;
use axum::extract::{Query, State};
use maud::{Markup, html};

use super::{Answer, Here, protect_form, reasons, tag, when};
use crate::access::Who;
use crate::api::StoryQuery;
use crate::views::Step;

pub(crate) async fn story(
    State(console): Here,
    Extension(who): Extension<Who>,
    Query(query): Query<StoryQuery>,
) -> Answer {
    let story = console.story(&query.about).await?;
    let body = html! {
        h1 { (story.about) }
        @if let Some(item) = &story.item {
            p class="note" { "In the newest plan: " (tag(&item.verdict)) " " a href=(format!("/plan/item/{}", item.id)) { "why" } }
        }
        @if !story.traces.is_empty() {
            section class="card" {
                h2 { "Traces" }
                @for trace in &story.traces {
                    p { code { (trace.id) } @if let Some(link) = &trace.link { " " a href=(link) rel="noreferrer" { "Look at it" } } }
                }
            }
        }
        @if story.cut { p class="note" { "Only the newest is told here; `trimtab audit show` tells all." } }
        @if story.steps.is_empty() { p class="card" { "Nothing is recorded about it." } }
        ol class="story" { @for step in &story.steps { (step_item(step)) } }
        @if story.about.contains("://") {
            section class="card" { h2 { "Leave it alone" } (protect_form(&console, &who, &story.about)) }
        }
    };
    Ok(console.page(Some(&who), "", "Story", query.done.as_deref(), body))
}

fn step_item(step: &Step) -> Markup {
    html! {
        li {
            h2 { (step.step) }
            p class="quiet small" { (when(step.at_ms)) " · " (step.record) }
            p { (step.says) }
            @if !step.facts.is_empty() {
                dl class="facts" { @for fact in &step.facts { dt { (fact.name) } dd { (fact.value) } } }
            }
            (reasons(&step.reasons))
        }
    }
}
