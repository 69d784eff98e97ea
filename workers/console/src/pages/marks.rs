//! Stale subscribers in their grace period, and protections.

use axum::extract::Query;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use maud::{Markup, html};

use super::holds::unsecured_section;
use super::{Caller, FlashQuery, PageResult, format_time, protect_form, resource_size, timeline_url};
use crate::access::{Grade, User};
use crate::commands::{self, Fields};
use crate::views::{MarkView, ProtectionView};
use crate::{Console, HttpError};
use trimtab_runtime::clock::ago;

pub(crate) async fn marks(Caller(console, user): Caller, Query(query): Query<FlashQuery>) -> PageResult {
    marks_page(&console, &user, query, None).await
}

/// Shows a refused protection in its form, so that it can be corrected.
pub(crate) async fn submit_protection(Caller(console, user): Caller, fields: Fields) -> Result<Response, HttpError> {
    match commands::protect(Caller(console.clone(), user.clone()), Fields(fields.0.clone())).await {
        Err(error) if error.status == StatusCode::BAD_REQUEST => {
            let page = marks_page(&console, &user, FlashQuery::default(), Some((&error, &fields))).await?;
            Ok((error.status, page).into_response())
        }
        result => result.map(IntoResponse::into_response),
    }
}

async fn marks_page(
    console: &Console,
    user: &User,
    query: FlashQuery,
    refused: Option<(&HttpError, &Fields)>,
) -> PageResult {
    let typed = |name: &str| refused.and_then(|(_, fields)| fields.optional(name));
    let base = console.base();
    let found = console.marks().await?;
    let (now, terms) = (console.parts.clock.now_ms(), console.terms);
    let warning = console.protection_warnings.lock().get(&user.name).cloned();
    let body = html! {
        @if let Some(warning) = warning.flatten().filter(|_| query.done.as_deref() == Some("protected")) {
            p class="note warn" role="alert" { (warning) "." }
        }
        @if let Some((error, _)) = refused { p class="note bad" role="alert" { (error.message) } }
        h1 { "Grace periods and protections" }
        section class="card" {
            h2 { "Marked as stale" }
            @if found.marks.is_empty() { p class="quiet" { "No " (terms.subscriber()) " is in its grace period." } }
            @else {
                div class="scroll" { table class="stack" {
                    thead { tr {
                        th { "Name" } th { "Marked" } th { "Grace period ends" } th class="n" { "Frees" }
                        th { "Protection" }
                    } }
                    tbody { @for mark in &found.marks { (mark_row(console, user, mark, now)) } }
                } }
            }
        }
        section class="card" {
            h2 { "Protections" }
            @if found.protections.is_empty() { p class="quiet" { "No protection has been added." } }
            @else {
                div class="scroll" { table class="stack" {
                    thead { tr { th { "Name" } th { "Added by" } th { "Expires" } th { "Manage" } } }
                    tbody { @for one in &found.protections { (protection_row(console, user, one, now)) } }
                } }
            }
        }
        (unsecured_section(console))
        @if user.grade == Grade::Operator {
            section class="card" {
                h2 { "Add a protection" }
                form method="post" action={ (base) "/protect" } class="row" {
                    (console.site.form(user))
                    label class="field" {
                        "Name or glob"
                        input name="subject" value=[typed("subject")] required placeholder=(terms.example_name()) size="44";
                    }
                    label class="field" {
                        "Last day (empty: no expiry)" input type="date" name="until" value=[typed("until")];
                    }
                    button { "Protect" }
                }
            }
        }
    };
    Ok(console.site.page(Some(user), "/marks", "Grace periods and protections", query.done.as_deref(), body))
}

fn mark_row(console: &Console, user: &User, mark: &MarkView, now: i64) -> Markup {
    let base = console.base();
    html! {
        tr {
            td class="name" data-label="Name" {
                a href=(timeline_url(base, &mark.subject)) { (mark.subject) } div class="quiet small" { (mark.says) }
            }
            td class="when" data-label="Marked" { (format_time(mark.marked_ms)) }
            td class="when" data-label="Grace period ends" {
                @if let Some(at) = mark.not_before_ms {
                    (format_time(at)) br; @if at > now { "in " (ago(at - now)) } @else { "ended" }
                } @else { "not in this audit log" }
            }
            td class="n" data-label="Frees" {
                @if mark.has_size { (resource_size(&mark.subject, mark.bytes)) } @else { "unknown size" }
            }
            td data-label="Protection" {
                @if let Some(by) = &mark.protected_by { "protected by " (by) }
                @else { (protect_form(console, user, &mark.subject)) }
            }
        }
    }
}

fn protection_row(console: &Console, user: &User, protection: &ProtectionView, now: i64) -> Markup {
    let base = console.base();
    let ProtectionView { subject, by, until_ms } = protection;
    let question = "Remove this protection? The rules will apply to the resource again.";
    html! {
        tr {
            td class="name" data-label="Name" { a href=(timeline_url(base, subject)) { (subject) } }
            td data-label="Added by" { (by) }
            td class="when" data-label="Expires" {
                @if let Some(until) = *until_ms { (format_time(until)) @if until <= now { " (expired)" } }
                @else { "never" }
            }
            @let fields = [("subject", subject.as_str()), ("remove", "yes")];
            td { (console.button(user, "/protect", &fields, "Remove", Some(question))) }
        }
    }
}
