//! Events that were given up.

use axum::Extension;
use axum::extract::{Query, State};
use maud::html;

use super::{Answer, Here, Just, when};
use crate::access::Who;

pub(crate) async fn dead(State(console): Here, Extension(who): Extension<Who>, Query(query): Query<Just>) -> Answer {
    let letters = console.letters().await?;
    let body = html! {
        h1 { "Dead letters" }
        section class="card" {
            @if letters.is_empty() { p class="quiet" { "Nothing was given up." } }
            @else {
                div class="scroll" { table class="stack" {
                    thead { tr { th { "When" } th { "Role" } th class="n" { "Tries" } th { "About" } th { "Change it" } } }
                    tbody {
                        @for letter in &letters {
                            tr {
                                td class="when" data-label="When" { (when(letter.at_ms)) }
                                td data-label="Role" { (letter.role) }
                                td class="n" data-label="Tries" { (letter.tries) }
                                td class="name" data-label="About" { (letter.subject) div class="quiet small" { (letter.why) } }
                                td { div class="row" {
                                    (console.button(&who, "/dead/retry", &[("id", &letter.id)], "Put back", None))
                                    (console.button(&who, "/dead/drop", &[("id", &letter.id)], "Take away", Some("Take it away for good? The next scan finds again what it was about.")))
                                } }
                            }
                        }
                    }
                } }
            }
        }
    };
    Ok(console.page(Some(&who), "/dead", "Dead letters", query.done.as_deref(), body))
}
