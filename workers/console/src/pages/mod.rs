//! The HTML pages. The templates in this module are the only place where external input is escaped.

mod acts;
mod approve;
mod dead;
mod disks;
mod holds;
mod item;
mod layout;
mod limits;
mod login;
mod marks;
mod overview;
mod plan;
mod plan_file;
mod plan_notes;
mod plan_view;
mod recovery;
mod storage;
mod targets;
mod timeline;

use axum::response::{IntoResponse, Response};
use maud::{Markup, html};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use trimtab_events::Proposed;
use trimtab_events::internal::count;
use trimtab_policy::internal::load::SHARED_CAUSE;
use trimtab_policy::internal::load::advice::Advice;
use trimtab_runtime::clock::timestamp;
use trimtab_runtime::values::show_bytes;

use crate::access::{Grade, User};
use crate::outcome_feed::FeedStatus;
use crate::planner::PlanningState;
use crate::site::{Caller, Site};
use crate::terms::Terms;
use crate::{Console, HttpError};

pub(super) use acts::{act_row, acts, approved_card, row_id};
pub(super) use approve::approve;
pub(super) use dead::dead;
pub(super) use disks::disks;
pub(super) use item::item;
pub(super) use layout::escape_direction;
pub(super) use limits::limits;
pub(super) use login::{log_in, log_out, login, login_url};
pub(super) use marks::{marks, submit_protection};
pub(super) use overview::overview;
pub(super) use plan::plan;
pub(super) use plan_file::download;
pub(super) use recovery::{recovery, recovery_cards};
pub(super) use targets::targets;
pub(super) use timeline::timeline;

type PageResult = Result<Markup, HttpError>;

impl Console {
    /// The audit log's status and a button to verify it.
    fn audit_log_section(&self, user: &User, here: &str) -> Markup {
        html! {
            div data-record { (audit_log_status(self)) }
            @let back = format!("{}{here}?done=checked", self.base());
            (self.button(user, "/record/check", &[("back", &back)], "Verify the audit log", None))
        }
    }

    /// A one-button form, shown only to operators. `confirmation` is the text of its confirmation dialog.
    fn button(
        &self,
        user: &User,
        action: &str,
        fields: &[(&str, &str)],
        label: &str,
        confirmation: Option<&str>,
    ) -> Markup {
        html! {
            @if user.grade == Grade::Operator {
                form method="post" action={ (self.base()) (action) } data-confirm=[confirmation] {
                    (self.site.form(user))
                    @for (name, value) in fields { input type="hidden" name=(name) value=(value); }
                    button class=[confirmation.map(|_| "danger")] { (label) }
                }
            }
        }
    }
}

pub(super) fn error_page(site: &Site, user: Option<&User>, error: &HttpError) -> Response {
    let reason = error.status.canonical_reason().unwrap_or("Error");
    let body = html! {
        h1 { (reason) }
        p class="note bad" role="alert" { (error.message) }
        p { a href={ (site.base) "/" } { "Back to the overview" } }
    };
    (error.status, site.page(user, "", reason, None, body)).into_response()
}

/// Formats the size of one resource.
fn resource_size(subject: &str, n: i64) -> String {
    Terms::default().for_resource(subject).size(n)
}

fn signed(n: u64) -> i64 {
    i64::try_from(n).unwrap_or(i64::MAX)
}

/// The numbers of actions, ledgers and bytes, for display.
fn totals(proposed: Proposed) -> (u64, u64, i64) {
    (proposed.acts, proposed.ledgers, signed(proposed.bytes))
}

fn format_bytes(n: u64) -> String {
    show_bytes(signed(n))
}

fn format_time(ms: i64) -> Markup {
    let at = timestamp(ms);
    html! { time datetime=(at) { (at.strftime("%Y-%m-%d %H:%M:%SZ")) } }
}

/// Percent-encodes everything except the unreserved characters of RFC 3986.
pub(super) fn percent_encode(text: &str) -> String {
    const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, ENCODED).to_string()
}

fn timeline_url(base: &str, about: &str) -> String {
    format!("{base}/story?about={}", percent_encode(about))
}

/// The display text for a status. The API keeps the released values.
fn status_label(status: &str) -> &str {
    match status {
        "under way" => "in progress",
        "no word" => "not responding",
        "handed on" => "dispatched",
        "not begun" => "not started",
        "another outstanding" => "another decision pending",
        other => other,
    }
}

fn tag(status: &str) -> Markup {
    let class = match status {
        "done" | "open" | "approved" | "confirmed" | "recovered" | "would-recover" | "clean" | "handed on"
        | "connected" => "tag good",
        "failed" | "stopped" | "refused" | "not sent" => "tag bad",
        "skipped" | "pending" | "blocked" | "report" | "unfinished" | "not begun" | "no word" => "tag warn",
        _ => "tag act",
    };
    html! { span class=(class) { (status_label(status)) } }
}

fn planning_note(console: &Console, user: &User, planning: &PlanningState) -> Markup {
    html! {
        @if let Some(since) = planning.since_ms {
            p class="note" role="status" {
                "Planning since " (format_time(since)) ": " (count(planning.items, "item")) " so far. "
                "The scan stays within the cluster's metadata rate limit."
            }
        }
        @if let Some(why) = &planning.failed { p class="note bad" role="alert" { "Planning failed: " (why) } }
        @if planning.can_plan && planning.since_ms.is_none() {
            (console.button(user, "/look", &[], "Refresh plan", None))
        }
    }
}

/// The audit log's verification status.
pub(super) fn audit_log_status(console: &Console) -> Markup {
    let files = console.audit_index.files();
    let records: u64 = files.iter().map(|file| file.records).sum();
    let checked_ms = files.iter().map(|file| file.checked_ms).min().flatten();
    html! {
        @for file in &files {
            @if let Some(why) = &file.damaged {
                p class="note bad" role="alert" {
                    "The audit log failed verification: " (file.name) ": " (why) ". Plans cannot be approved until "
                    "you move the file away and restart this process (see docs/runbook.md)."
                }
            }
        }
        @if files.iter().all(|file| file.damaged.is_none()) && !files.is_empty() {
            p class="quiet small" {
                "Audit log: " (count(records, "record")) " in "
                (count(files.len() as u64, "file")) " in "
                code { (console.audit_index.directory.display()) }
                @match checked_ms {
                    Some(at) => { ", verified intact at " (format_time(at)) "." }
                    None => ", verification in progress.",
                }
            }
        }
    }
}

fn feed_warnings(feed: Option<&FeedStatus>) -> Markup {
    html! {
        @if let Some(FeedStatus { until_ms, failed, unsigned, missed }) = feed {
            @if let Some(why) = failed {
                p class="note warn" role="alert" {
                    "Outcomes from remote executors are unavailable"
                    @if let Some(until) = until_ms { " (last updated at " (format_time(*until)) ")" }
                    ": " (why)
                }
            }
            @if *unsigned > 0 {
                p class="note warn" {
                    (count(*unsigned, "outcome")) (if *unsigned == 1 { " is" } else { " are" })
                    " not shown: not signed by a trusted executor."
                }
            }
            @if *missed > 0 {
                p class="note warn" {
                    (count(*missed, "result")) " left the stream before the console could read it. "
                    "See the audit worker's log."
                }
            }
        }
    }
}

fn reasons(all: &[trimtab_events::Reason]) -> Markup {
    html! {
        @if !all.is_empty() {
            ul class="reasons" {
                @for reason in all {
                    li {
                        strong { (reason.rule) } ": " (reason.says)
                        @if let Some(advice) = Advice::of(std::slice::from_ref(reason)) { (holds::script(&advice)) }
                        @else if !reason.inputs.is_empty() {
                            div class="quiet small" {
                                @for (name, value) in reason.inputs.iter().filter(|(name, _)| *name != SHARED_CAUSE) {
                                    code { (name) "=" (value) } " "
                                }
                            }
                        }
                    }
                }
            }
        }
    }
}

fn protect_form(console: &Console, user: &User, subject: &str) -> Markup {
    html! {
        @if user.grade == Grade::Operator {
            form method="post" action={ (console.base()) "/protect" } class="row" {
                (console.site.form(user))
                input type="hidden" name="subject" value=(subject);
                label class="field" { "Last day (empty: no expiry)" input type="date" name="until"; }
                button { "Protect" }
            }
        }
    }
}

/// The query of a page that takes no parameters.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct EmptyQuery {}

/// Shows the text between backticks as code.
fn with_code(text: &str) -> Markup {
    html! { @for (at, part) in text.split('`').enumerate() { @if at % 2 == 1 { code { (part) } } @else { (part) } } }
}

/// The query of a page that takes only the code of a confirmation message.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct FlashQuery {
    done: Option<String>,
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_unreserved_characters_stay_unencoded() {
        let ascii: String = (0..128_u8).map(char::from).collect();
        let expected = ascii.chars().map(|c| match c.is_ascii_alphanumeric() || "-._~".contains(c) {
            true => c.to_string(),
            false => format!("%{:02X}", u32::from(c)),
        });
        assert_eq!(super::percent_encode(&ascii), expected.collect::<String>());
        assert_eq!(super::percent_encode("ü %41"), "%C3%BC%20%2541");
    }
}
