//! The frame of every page: the navigation, the target switcher and the confirmation message.

use maud::{DOCTYPE, Markup, PreEscaped, html};
use trimtab_runtime::terminal::escape;

use crate::access::User;
use crate::site::{Site, base_of};

/// The navigation bar.
const PAGES: [(&str, &str); 8] = [
    ("/", "Overview"),
    ("/plan", "Plan"),
    ("/acts", "Actions"),
    ("/disks", "Disks"),
    ("/limits", "Limits"),
    ("/marks", "Protections"),
    ("/dead", "Dead letters"),
    ("/recovery", "Recovery"),
];

/// The confirmation message for a `done` parameter. Only these fixed texts are shown, whatever the URL contains.
fn flash_message(code: Option<&str>) -> Option<&'static str> {
    Some(match code? {
        "looking" => "Creating a new plan. Reload the page to see it when it is ready.",
        "approved" => "Plan approved. Its outcomes appear here.",
        "checked" => "The audit log was checked from its first record. The result is below.",
        "confirmed" => "Confirmed: the scan's decisions may now be executed.",
        "stopped" => "Stopped: no further actions start. Actions in progress will finish.",
        "protected" => "Protection added.",
        "unprotected" => "Protection removed. The rules apply to the resource again.",
        "retried" => "The event is back in its queue.",
        "dropped" => "Dead letter discarded. The next scan evaluates its resource again.",
        _ => return None,
    })
}

/// Shows control and direction characters in text as escapes. Attributes keep them, because forms submit names.
pub(crate) fn escape_direction(markup: Markup) -> Markup {
    if escape(&markup.0).len() == markup.0.len() {
        return markup;
    }
    // Every `<` and `>` belongs to a tag, because the templates have escaped the others.
    let parts = markup.0.split_inclusive('>').map(|part| part.split_at(part.find('<').unwrap_or(part.len())));
    PreEscaped(parts.flat_map(|(text, tag)| [escape(text), tag.into()]).collect())
}

impl Site {
    /// `path` is the entry of the navigation bar that the page belongs to.
    pub(super) fn page(
        &self,
        user: Option<&User>,
        path: &str,
        title: &str,
        flash: Option<&str>,
        body: Markup,
    ) -> Markup {
        let base = &self.base;
        html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    title { (escape(title)) " · trimtab" @if let Some(target) = &self.target { " " (target) } }
                    link rel="stylesheet" href=(self.assets.css);
                    script src=(self.assets.js) defer {}
                }
                body data-base=[(!base.is_empty()).then_some(base)] {
                    a class="skip" href="#main" { "Skip to content" }
                    header class="top" {
                        div {
                            a class="brand" href={ (base) "/" } {
                                "trimtab " @if let Some(target) = &self.target { span { (target) } }
                            }
                            @if let Some(user) = user {
                                @if self.target.is_some() { (self.navigation(path)) }
                                div class="who" {
                                    span { (user.name) ", " (user.grade.name()) }
                                    @if self.access.has_login() {
                                        form method="post" action="/logout" { (self.form(user)) button { "Log out" } }
                                    }
                                }
                                @if !self.targets.is_empty() { (self.target_switcher(path)) }
                            }
                        }
                    }
                    main id="main" {
                        @if let Some(message) = flash_message(flash) { p class="note good" role="status" { (message) } }
                        (escape_direction(body))
                    }
                    footer { "trimtab " (env!("CARGO_PKG_VERSION")) }
                }
            }
        }
    }

    fn navigation(&self, path: &str) -> Markup {
        html! {
            nav aria-label="Pages" {
                ul {
                    @for (to, name) in PAGES {
                        li { a href={ (self.base) (to) } aria-current=[(to == path).then_some("page")] { (name) } }
                    }
                }
            }
        }
    }

    /// Links to the same page of each target.
    fn target_switcher(&self, path: &str) -> Markup {
        let page = if PAGES.iter().any(|(to, _)| *to == path) { path } else { "/" };
        let current = |target: Option<&String>| (self.target.as_ref() == target).then_some("true");
        html! {
            nav class="targets" aria-label="Targets" {
                ul {
                    li { a href="/" aria-current=[current(None)] { "All targets" } }
                    @for name in &self.targets {
                        li { a href={ (base_of(name)) (page) } aria-current=[current(Some(name))] { (name) } }
                    }
                }
            }
        }
    }

    /// The hidden field with the CSRF token.
    pub(super) fn form(&self, user: &User) -> Markup {
        html! { input type="hidden" name="form" value=(self.access.form_token(user)); }
    }
}
