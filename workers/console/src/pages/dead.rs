//! Dead letters: events that a worker could not process.

use axum::extract::Query;
use maud::html;

use super::{Caller, FlashQuery, PageResult, format_time};

pub(crate) async fn dead(Caller(console, user): Caller, Query(query): Query<FlashQuery>) -> PageResult {
    let letters = console.letters().await?;
    let question = "Discard this dead letter permanently? The next scan evaluates its resource again.";
    let body = html! {
        h1 { "Dead letters" }
        section class="card" {
            @if letters.is_empty() { p class="quiet" { "There are no dead letters." } }
            @else {
                div class="scroll" { table class="stack" {
                    thead { tr {
                        th { "When" } th { "Role" } th class="n" { "Attempts" } th { "Subject" } th { "Manage" }
                    } }
                    tbody {
                        @for letter in &letters {
                            tr {
                                td class="when" data-label="When" { (format_time(letter.at_ms)) }
                                td data-label="Role" { (letter.role) }
                                td class="n" data-label="Attempts" { (letter.tries) }
                                td class="name" data-label="Subject" {
                                    (letter.subject) div class="quiet small" { (letter.why) }
                                }
                                td { div class="row" {
                                    @let fields = [("id", letter.id.as_str())];
                                    (console.button(&user, "/dead/retry", &fields, "Retry", None))
                                    (console.button(&user, "/dead/drop", &fields, "Discard", Some(question)))
                                } }
                            }
                        }
                    }
                } }
            }
        }
    };
    Ok(console.site.page(Some(&user), "/dead", "Dead letters", query.done.as_deref(), body))
}
