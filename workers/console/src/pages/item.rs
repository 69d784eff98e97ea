//! One plan item with its reasons and evidence.

use axum::extract::Path;
use maud::html;

use super::plan::list_url;
use super::{Caller, PageResult, format_time, protect_form, reasons, tag, timeline_url};
use crate::HttpError;
use crate::access::Grade;
use crate::api::ListQuery;
use trimtab_runtime::clock::ago;

pub(crate) async fn item(Caller(console, user): Caller, Path(id): Path<i64>) -> PageResult {
    let base = console.base();
    let index = console.plan_runner.latest().ok_or_else(HttpError::no_plan)?;
    let now_ms = index.head.now_ms;
    let found = console.candidate(index, id).await?.ok_or_else(|| HttpError::no_item(id))?;
    let (item, full) = (&found.item, &found.full);
    let terms = console.terms.for_resource(&item.subject);
    let group = ListQuery { namespace: Some(item.namespace.clone()), ..ListQuery::default() };
    let decision = serde_json::to_string_pretty(&full.decision).unwrap_or_default();
    let body = html! {
        p { a href={ (base) "/plan" } { "Plan" } " · " a href=(list_url(base, &group, None)) { (item.namespace) } }
        h1 { (item.subject) }
        @if let Some(by) = &found.protected_by {
            p class="note good" { "Protected by " (by) ". Executors skip this resource." }
        }
        section class="card" {
            div class="row spread" {
                h2 { (tag(&item.verdict)) " " @if item.acts { "frees " (terms.size(item.bytes)) } }
                a class="button" href=(timeline_url(base, &item.subject)) { "Timeline" }
            }
            dl class="facts" {
                dt { "Kind" } dd { (terms.kind(&item.kind)) }
                @if !full.ledgers.is_empty() {
                    dt { "Ledgers to delete" }
                    dd {
                        (full.ledgers.iter().take(200).map(i64::to_string).collect::<Vec<_>>().join(", "))
                        @if full.ledgers.len() > 200 { " …" }
                    }
                }
                @if let Some(holder) = &full.holder {
                    dt { "Held by" }
                    dd {
                        (terms.holder()) " " strong { (holder.cursor) } " at " (holder.position) ": "
                        (terms.size(holder.bytes)) ", since " (format_time(holder.since_ms))
                        " (" (ago(now_ms - holder.since_ms)) " ago)"
                    }
                }
                @if let Some(decision) = &full.decision {
                    dt { "Not before" } dd { (format_time(decision.not_before_ms)) }
                    dt { "Not after" } dd { (format_time(decision.expires_ms)) }
                    @if let Some(consume) = &decision.consume {
                        dt { "Acknowledges" }
                        dd {
                            "at most " (terms.count_messages(consume.messages)) " for " (terms.subscriber()) " "
                            strong { (consume.subscription) }
                            ", from " (consume.from) " up to and including " (consume.to)
                        }
                    }
                    dt { "Metadata version" }
                    dd { (decision.seen.version) ", written " (format_time(decision.seen.modified_ms)) }
                    dt { "Policy" } dd { code { (decision.policy) } }
                }
            }
        }
        section class="card" { h2 { "Rules and evidence" } (reasons(&full.reasons)) }
        section class="card" {
            h2 { "Protect" }
            (protect_form(&console, &user, &item.subject))
            @if user.grade < Grade::Operator { p class="quiet" { "Adding a protection requires the operator role." } }
        }
        @if full.decision.is_some() {
            details class="card" { summary { "Decision as JSON" } pre tabindex="0" { (decision) } }
        }
    };
    Ok(console.site.page(Some(&user), "/plan", &found.item.subject, None, body))
}
