//! The plan as a list.

use axum::Extension;
use axum::extract::{Query, State};
use maud::{Markup, html};

use super::{Answer, Here, bytes, count, escaped, looking, resource_size, tag};
use crate::access::{Grade, Who};
use crate::api::ListQuery;
use crate::views::ItemView;

/// An address of the list with another place in it.
pub(super) fn list_at(query: &ListQuery, place: Option<(&str, &str)>) -> String {
    let fields = [
        ("acts", &query.acts),
        ("namespace", &query.namespace),
        ("verdict", &query.verdict),
        ("reason", &query.reason),
        ("text", &query.text),
    ];
    let mut parts: Vec<String> = fields
        .into_iter()
        .filter_map(|(name, value)| Some((name, value.as_deref().filter(|value| !value.is_empty())?)))
        .map(|(name, value)| format!("{name}={}", escaped(value)))
        .collect();
    parts.extend(place.map(|(name, value)| format!("{name}={}", escaped(value))));
    if parts.is_empty() { "/plan".to_owned() } else { format!("/plan?{}", parts.join("&")) }
}

pub(crate) async fn plan(
    State(console): Here,
    Extension(who): Extension<Who>,
    Query(query): Query<ListQuery>,
) -> Answer {
    let Some(index) = console.looker.present() else {
        let body = html! { h1 { "Plan" } p class="card" { "There is no plan yet." } (looking(&console, &who, &console.looking())) };
        return Ok(console.page(Some(&who), "/plan", "Plan", query.done.as_deref(), body));
    };
    let verdicts: Vec<String> = index.summary.verdicts.iter().map(|sum| sum.name.clone()).collect();
    let plan_id = index.scan.id.to_string();
    let list = console.candidates(index, query.filter()?, query.part()?).await?;
    let operator = who.grade == Grade::Operator;
    let next = list.next.as_deref().map(|next| list_at(&query, Some(("after", next))));
    let here = match (query.after.as_deref(), query.before.as_deref(), query.last.is_some()) {
        (Some(after), ..) => list_at(&query, Some(("after", after))),
        (_, Some(before), _) => list_at(&query, Some(("before", before))),
        (.., true) => list_at(&query, Some(("last", "1"))),
        _ => list_at(&query, None),
    };
    let acting = list.items.iter().any(|item| item.acts) && operator;
    // Buttons of the list's form carry its ticks with them, wherever they lead.
    let to = |place: &str, label: &str, class: Option<&str>| match acting {
        true => html! { button form="ticks" name="back" value=(place) class=[class] { (label) } },
        false => html! { a class=(format!("button {}", class.unwrap_or_default())) href=(place) { (label) } },
    };
    let table = html! {
        div class="scroll" {
            table class="stack" {
                thead {
                    tr {
                        @if acting { th { "In" } }
                        th { "Name" } th { "What" } th class="n" { "Frees" } th class="n" { "Held" } th { "Why" }
                    }
                }
                tbody {
                    @for item in &list.items { (item_row(item, acting)) }
                    @if list.items.is_empty() {
                        tr { td colspan="6" class="quiet" {
                            @if next.is_some() { "Nothing so far: the next page looks on." } @else { "Nothing here." }
                        } }
                    }
                }
            }
        }
    };
    let body = html! {
        div class="row spread" {
            h1 { "Plan" }
            (to("/plan/approve", "Sum up and approve", Some("main")))
        }
        form method="get" action="/plan" class="card row" role="search" aria-label="Filter" {
            label class="field" { "Name contains" input type="search" name="text" value=[query.text.as_deref()]; }
            label class="field" { "Namespace" input name="namespace" value=[query.namespace.as_deref()]; }
            label class="field" {
                "What"
                select name="verdict" {
                    option value="" { "everything" }
                    @for name in &verdicts { option value=(name) selected[query.verdict.as_deref() == Some(name)] { (name) } }
                }
            }
            label class="field" {
                "Carried out"
                select name="acts" {
                    @for (value, name) in [("", "either"), ("true", "yes"), ("false", "no")] {
                        option value=(value) selected[query.acts.as_deref().unwrap_or_default() == value] { (name) }
                    }
                }
            }
            @if let Some(reason) = query.reason.as_deref().filter(|reason| !reason.is_empty()) {
                label class="field" { "Reason" input name="reason" value=(reason); }
            }
            button { "Show" }
            @if here != "/plan" { a href="/plan" { "Everything" } }
        }
        section class="card" {
            p class="quiet" {
                (count(list.total.items, "item", "items")) ", "
                (bytes(list.total.bytes)) " would go"
                @if list.total.held_bytes > 0 { ", " (bytes(list.total.held_bytes)) " held by cursors" }
                @if query.text.as_deref().is_some_and(|text| !text.is_empty()) { "; of these, the ones whose name contains the text" }
                ". The largest first."
            }
            @if acting {
                form id="ticks" method="post" action="/plan/choose" {
                    (console.form(&who))
                    input type="hidden" name="plan" value=(plan_id);
                    (table)
                    p class="quiet small" { "What is not ticked is left out of the plan, for everybody who looks at it." }
                    div class="row" data-ticks { button name="back" value=(here) { "Keep these ticks" } }
                }
            } @else { (table) }
            nav class="pager" aria-label="Pages of the list" {
                @if list.previous.is_some() { (to(&list_at(&query, None), "First", None)) }
                @if let Some(previous) = &list.previous { (to(&list_at(&query, Some(("before", previous))), "Previous", None)) }
                @if let Some(next) = &next { (to(next, "Next", None)) }
                @if list.next.is_some() { (to(&list_at(&query, Some(("last", "1"))), "Last", None)) }
            }
        }
    };
    Ok(console.page(Some(&who), "/plan", "Plan", query.done.as_deref(), body))
}

fn item_row(item: &ItemView, acting: bool) -> Markup {
    html! {
        tr {
            @if acting {
                td data-label="In" {
                    @if item.acts {
                        input type="hidden" name="shown" value=(item.id);
                        input type="checkbox" name="ticked" value=(item.id) checked[!item.left_out] aria-label=(format!("{} is in the plan", item.subject));
                    }
                }
            }
            td class="name" data-label="Name" {
                a href=(format!("/plan/item/{}", item.id)) { (item.subject) }
                @if item.left_out { " " span class="tag warn" { "left out" } }
            }
            td data-label="What" { (tag(&item.verdict)) }
            td class="n" data-label="Frees" {
                @if item.acts { (resource_size(&item.subject, item.bytes)) @if item.ledgers > 0 { " in " (item.ledgers) } } @else { "–" }
            }
            td class="n" data-label="Held" { @if item.held_bytes > 0 { (bytes(item.held_bytes)) } @else { "–" } }
            td data-label="Why" { @if !item.reason.is_empty() { strong { (item.reason) } ": " } (item.says) }
        }
    }
}
