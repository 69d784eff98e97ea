//! The protections that Pulsar's own policies do not secure.

use maud::{Markup, html};
use trimtab_policy::internal::load::advice::{Advice, UnsecuredHolds};

use super::format_time;
use crate::Console;

pub(super) fn script(advice: &Advice) -> Markup {
    html! { pre tabindex="0" { (advice.script().join("\n")) } }
}

/// What the latest plan found. Empty for systems other than Pulsar.
pub(super) fn unsecured_section(console: &Console) -> Markup {
    let plan = console.plan_runner.latest().filter(|plan| plan.head.survey.is_none());
    html! {
        @if let Some(holds) = plan.as_ref().map(|plan| &plan.items.unsecured).filter(|holds| !holds.is_empty()) {
            section class="card" id="unsecured" {
                h2 { (UnsecuredHolds::TITLE) }
                @for namespace in holds.namespaces() {
                    p class="note warn" { strong { (namespace.heading()) } br; (namespace.example()) }
                    (script(&namespace.advice))
                }
                @for line in holds.remainder() { p { (line) "." } }
                p class="quiet small" { "Each topic's plan item also has commands that limit these policies to that topic. Save them first." }
            }
        }
        @if console.terms.accepts_name("persistent://tenant") {
            p class="note" {
                "A protection does not bind Pulsar's brokers. "
                @if let Some(plan) = &plan {
                    "The plan of " (format_time(plan.head.now_ms)) " checked their policies within its scope. For a "
                    "newer protection, refresh the plan on the overview and return to this page."
                } @else { "Their policies have not been checked; a plan of the topics does that." }
            }
        }
    }
}
