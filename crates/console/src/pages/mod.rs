//! The pages. Everything that comes from outside is escaped by the templates, here and nowhere else.

mod acts;
mod approve;
mod dead;
mod item;
mod limits;
mod login;
mod marks;
mod overview;
mod plan;
mod recovery;
mod story;

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use maud::{DOCTYPE, Markup, html};
use serde::Deserialize;
use sha2::{Digest, Sha256};

use super::access::{Grade, Who};
use super::outcome_feed::Hearing;
use super::views::LookingView;
use super::{Console, Refusal};
use trimtab_runtime::clock::timestamp;
use trimtab_runtime::config::System;
use trimtab_runtime::journal::hex;
use trimtab_runtime::values::show_bytes;

pub(super) use acts::{act_row, acts, approved_card, row_id};
pub(super) use approve::approve;
pub(super) use dead::dead;
pub(super) use item::item;
pub(super) use limits::limits;
pub(super) use login::{log_in, login};
pub(super) use marks::marks;
pub(super) use overview::overview;
pub(super) use plan::plan;
pub(super) use recovery::{recovery, recovery_cards};
pub(super) use story::story;

type Answer = Result<Markup, Refusal>;
type Here = State<Arc<Console>>;

const CSS: &str = include_str!("assets/console.css");
const JS: &str = include_str!("assets/console.js");

/// Addresses of the style and the script: named by what is in them, so browsers keep them for ever.
pub(super) struct Assets {
    css: String,
    js: String,
}

impl Assets {
    pub(crate) fn new() -> Assets {
        let name = |text: &str, end: &str| format!("/static/{}.{end}", &hex(&Sha256::digest(text))[..16]);
        Assets { css: name(CSS, "css"), js: name(JS, "js") }
    }
}

pub(super) async fn asset(State(console): Here, Path(name): Path<String>) -> Result<Response, Refusal> {
    let path = format!("/static/{name}");
    let (kind, text) = match path {
        path if path == console.assets.css => ("text/css; charset=utf-8", CSS),
        path if path == console.assets.js => ("text/javascript; charset=utf-8", JS),
        _ => return Err(Refusal::absent("such file")),
    };
    let headers = [(header::CONTENT_TYPE, kind), (header::CACHE_CONTROL, "public, max-age=31536000, immutable")];
    Ok((headers, text).into_response())
}

/// The pages that everything is reached from.
const PAGES: [(&str, &str); 7] = [
    ("/", "Overview"),
    ("/plan", "Plan"),
    ("/acts", "Acts"),
    ("/limits", "Limits"),
    ("/marks", "Grace"),
    ("/dead", "Dead letters"),
    ("/recovery", "Recovery"),
];

/// What a page says of what was just done: only these, whatever an address says.
fn done(code: Option<&str>) -> Option<&'static str> {
    Some(match code? {
        "looking" => "Looking again. The page shows the new plan once it is there; load it again.",
        "approved" => "Approved. What comes of it appears here.",
        "checked" => "The record was read again from its first entry on; below is how it is.",
        "confirmed" => "Confirmed: its decisions may be carried out.",
        "stopped" => "Stopped: nothing more of it begins. What is under way comes to its end.",
        "protected" => "It is left alone from now on.",
        "unprotected" => "The rules judge it again.",
        "retried" => "It waits in its queue again.",
        "dropped" => "It is gone. The next scan finds again what it was about.",
        _ => return None,
    })
}

impl Console {
    fn page(&self, who: Option<&Who>, path: &str, title: &str, said: Option<&str>, body: Markup) -> Markup {
        html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    title { (title) " · trimtab " (self.parts.target) }
                    link rel="stylesheet" href=(self.assets.css);
                    script src=(self.assets.js) defer {}
                }
                body {
                    a class="skip" href="#main" { "To the content" }
                    header class="top" {
                        div {
                            a class="brand" href="/" { "trimtab " span { (self.parts.target) } }
                            @if let Some(who) = who {
                                nav aria-label="Pages" {
                                    ul {
                                        @for (to, name) in PAGES {
                                            li { a href=(to) aria-current=[(to == path).then_some("page")] { (name) } }
                                        }
                                    }
                                }
                                div class="who" {
                                    span { (who.name) ", " (who.grade.name()) }
                                    @if self.parts.access.has_login() {
                                        form method="post" action="/logout" { (self.form(who)) button { "Log out" } }
                                    }
                                }
                            }
                        }
                    }
                    main id="main" {
                        @if let Some(says) = done(said) { p class="note good" role="status" { (says) } }
                        (body)
                    }
                    footer { "trimtab " (env!("CARGO_PKG_VERSION")) }
                }
            }
        }
    }

    /// What makes a form one of this session's.
    fn form(&self, who: &Who) -> Markup {
        html! { input type="hidden" name="form" value=(self.parts.access.form_token(who)); }
    }

    /// How the record is, and a button to have it read again.
    fn record_note(&self, who: &Who, here: &str) -> Markup {
        html! {
            div data-record { (record_says(self)) }
            (self.button(who, "/record/check", &[("back", &format!("{here}?done=checked"))], "Check the record now", None))
        }
    }

    /// A form that is one button.
    fn button(&self, who: &Who, action: &str, fields: &[(&str, &str)], label: &str, asks: Option<&str>) -> Markup {
        html! {
            @if who.grade == Grade::Operator {
                form method="post" action=(action) data-confirm=[asks] {
                    (self.form(who))
                    @for (name, value) in fields { input type="hidden" name=(name) value=(value); }
                    button class=[asks.map(|_| "danger")] { (label) }
                }
            }
        }
    }
}

pub(super) fn refused(console: &Console, who: Option<&Who>, refusal: &Refusal) -> Response {
    let reason = refusal.status.canonical_reason().unwrap_or("Refused");
    let body = html! {
        h1 { (reason) }
        p class="note bad" role="alert" { (refusal.says) }
        p { a href="/" { "To the overview" } }
    };
    (refusal.status, console.page(who, "", reason, None, body)).into_response()
}

// Parts of pages.

fn bytes(n: i64) -> String {
    show_bytes(n)
}

/// A size that belongs to this resource. Hedwig's metadata has no sizes.
fn resource_size(subject: &str, n: i64) -> String {
    if System::of_subject(subject) == Some(System::Hedwig) { "unknown size".to_owned() } else { bytes(n) }
}

fn unsigned(n: u64) -> String {
    bytes(i64::try_from(n).unwrap_or(i64::MAX))
}

fn when(ms: i64) -> Markup {
    let at = timestamp(ms);
    html! { time datetime=(at) { (at.strftime("%Y-%m-%d %H:%M:%SZ")) } }
}

fn count(n: u64, one: &str, many: &str) -> String {
    format!("{n} {}", if n == 1 { one } else { many })
}

/// Text in an address.
fn escaped(text: &str) -> String {
    use std::fmt::Write;
    text.bytes().fold(String::new(), |mut out, byte| {
        match byte {
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => out.push(char::from(byte)),
            _ => {
                let _ = write!(out, "%{byte:02X}");
            }
        }
        out
    })
}

fn story_of(about: &str) -> String {
    format!("/story?about={}", escaped(about))
}

fn tag(status: &str) -> Markup {
    let class = match status {
        "done" | "open" | "approved" | "confirmed" | "recovered" | "would-recover" | "clean" | "handed on" => {
            "tag good"
        }
        "failed" | "stopped" | "refused" | "not sent" => "tag bad",
        "skipped" | "pending" | "blocked" | "report" | "unfinished" | "not begun" | "no word" => "tag warn",
        _ => "tag act",
    };
    html! { span class=(class) { (status) } }
}

fn looking(console: &Console, who: &Who, looking: &LookingView) -> Markup {
    html! {
        @if let Some(since) = looking.since_ms {
            p class="note" role="status" {
                "Looking since " (when(since)) ": " (count(looking.items, "item", "items")) " so far. It keeps within the cluster's limit of metadata operations."
            }
        }
        @if let Some(why) = &looking.failed { p class="note bad" role="alert" { "The last look failed: " (why) } }
        @if looking.can_look && looking.since_ms.is_none() { (console.button(who, "/look", &[], "Look again", None)) }
    }
}

/// How the record is.
pub(super) fn record_says(console: &Console) -> Markup {
    let files = console.records.files();
    let records: u64 = files.iter().map(|file| file.records).sum();
    let checked_ms = files.iter().map(|file| file.checked_ms).min().flatten();
    html! {
        @for file in &files {
            @if let Some(why) = &file.damaged {
                p class="note bad" role="alert" {
                    "The record cannot be believed: " (file.name) ": " (why) ". Nothing is approved here until it was moved away and this process was started again (docs/runbook.md)."
                }
            }
        }
        @if files.iter().all(|file| file.damaged.is_none()) && !files.is_empty() {
            p class="quiet small" {
                "The record: " (count(records, "record", "records")) " in " (count(files.len() as u64, "journal", "journals")) " in "
                code { (console.records.folder.display()) }
                @match checked_ms {
                    Some(at) => { ", read from the first on and found whole at " (when(at)) "." }
                    None => ", being read.",
                }
            }
        }
    }
}

fn hearing_note(hearing: Option<&Hearing>) -> Markup {
    html! {
        @if let Some(Hearing { until_ms, failed, unsigned, missed }) = hearing {
            @if let Some(why) = failed {
                p class="note warn" role="alert" {
                    "What executors elsewhere do is not heard now"
                    @if let Some(until) = until_ms { ", and nothing is shown of what they did after " (when(*until)) }
                    ": " (why)
                }
            }
            @if *unsigned > 0 {
                p class="note warn" { (count(*unsigned, "outcome is", "outcomes are")) " not shown: no executor that this console trusts signed it." }
            }
            @if *missed > 0 {
                p class="note warn" { (count(*missed, "result was", "results were")) " gone from the stream before it was read; the audit's record tells of them." }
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
                        @if !reason.inputs.is_empty() {
                            div class="quiet small" {
                                @for (name, value) in &reason.inputs { code { (name) "=" (value) } " " }
                            }
                        }
                    }
                }
            }
        }
    }
}

fn protect_form(console: &Console, who: &Who, subject: &str) -> Markup {
    html! {
        @if who.grade == Grade::Operator {
            form method="post" action="/protect" class="row" {
                (console.form(who))
                input type="hidden" name="subject" value=(subject);
                label class="field" { "Leave it alone until (empty: for ever)" input type="date" name="until"; }
                button { "Protect" }
            }
        }
    }
}

/// What an approval page is asked for.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Nothing {}

/// What was just done.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Just {
    done: Option<String>,
}
