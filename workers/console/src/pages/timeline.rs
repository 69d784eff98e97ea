//! The timeline of a resource, decision, scan or trace.

use axum::extract::Query;
use maud::{Markup, html};

use super::{Caller, PageResult, format_time, protect_form, reasons, tag};
use crate::api::TimelineQuery;
use crate::terms::Terms;
use crate::views::Step;

pub(crate) async fn timeline(Caller(console, user): Caller, Query(query): Query<TimelineQuery>) -> PageResult {
    let base = console.base();
    let timeline = console.timeline(&query.about).await?;
    let terms = console.terms.for_resource(&timeline.about);
    let body = html! {
        h1 { (timeline.about) }
        @if let Some(item) = &timeline.item {
            p class="note" {
                "In the latest plan: " (tag(&item.verdict)) " "
                a href=(format!("{base}/plan/item/{}", item.id)) { "See the reasons" }
            }
        }
        @if !timeline.traces.is_empty() {
            section class="card" {
                h2 { "Traces" }
                @for trace in &timeline.traces {
                    p {
                        code { (trace.id) }
                        @if let Some(link) = &trace.link { " " a href=(link) rel="noreferrer" { "Open trace" } }
                    }
                }
            }
        }
        @if timeline.cut {
            p class="note" { "Only the latest records are shown. " code { "trimtab audit show" } " lists all." }
        }
        @if timeline.steps.is_empty() { p class="card" { "The audit log has no records for this name or ID." } }
        ol class="story" { @for step in &timeline.steps { (step_item(step, terms)) } }
        @if timeline.about.contains("://") {
            section class="card" { h2 { "Protect" } (protect_form(&console, &user, &timeline.about)) }
        }
    };
    Ok(console.site.page(Some(&user), "", "Timeline", query.done.as_deref(), body))
}

/// The heading for a step. The API keeps the released values.
fn step_label(step: &str) -> &str {
    match step {
        "seen" => "observed",
        "intended" => "revalidated",
        "called" => "executed",
        "announced" => "marked as stale",
        "protected" => "protection changed",
        "noted" => "note",
        other => other,
    }
}

/// The label for a fact, or `None` if the fact does not apply to the system. The API keeps the released names.
fn fact_label(name: &str, terms: Terms) -> Option<String> {
    let label = match name {
        "gone" | "predicted" if !terms.has_ledgers() => return None,
        "topics" => &terms.resources(),
        "acts" => "actions",
        "although" => "overridden limit",
        "announced" => "marked",
        "closed again" => "unloaded afterwards",
        "cut, bytes" => "truncated",
        "digest of what was shown" => "digest of the approved items",
        "gone" => "deleted",
        "kept in" => "truncated data saved in",
        "log dir" => "log directory",
        "not acted on before" => "grace period ends",
        "number" => "dead letter",
        "says" => "details",
        "version of the metadata" => "metadata version",
        "would free, bytes" => "would free",
        other => other,
    };
    Some(label.to_owned())
}

fn step_item(step: &Step, terms: Terms) -> Markup {
    let facts: Vec<_> =
        step.facts.iter().filter_map(|fact| Some((fact_label(&fact.name, terms)?, &fact.value))).collect();
    html! {
        li {
            h2 { (step_label(&step.step)) }
            p class="quiet small" { (format_time(step.at_ms)) " · " (step.record) }
            p { (step.says) }
            @if !facts.is_empty() {
                dl class="facts" { @for (label, value) in facts { dt { (label) } dd { (value) } } }
            }
            (reasons(&step.reasons))
        }
    }
}
