//! The overview: reclaimable storage and recent actions.

use axum::extract::Query;
use maud::{Markup, html};
use trimtab_events::Verdict;

use super::acts::acts_table;
use super::plan_notes::{orphan_sizes, waiting_actions};
use super::plan_view::{rest_section, unsecured_warning};
use super::storage::{storage_figures, tiered_note};
use super::{
    Caller, PageResult, Terms, count, feed_warnings, format_time, percent_encode, planning_note, signed, status_label,
    timeline_url,
};
use crate::api::ListQuery;
use crate::plan_index::Totals;
use crate::treemap::{Area, squarified};
use crate::views::{OVERVIEW_ACTIONS, Overview, PlanView};

pub(crate) async fn overview(Caller(console, user): Caller, Query(query): Query<ListQuery>) -> PageResult {
    let base = console.base();
    // Read before the plan, so that a page without the plan always waits for it.
    let awaits_plan = console.plan_runner.can_plan() && !console.plan_runner.first_run.is_cancelled();
    let plan = console.plan_runner.latest();
    let Overview { planning, feed, scan, attention, acts, .. } = console.status().await?;
    let terms = console.terms;
    let body = html! {
        div class="row spread" { h1 { "Reclaimable storage" } (planning_note(&console, &user, &planning)) }
        @if attention.stopped {
            p class="note warn" {
                "The last scan is stopped, so its actions are not executed. "
                a href={ (base) "/limits" } { "Review and confirm" }
            }
        }
        @if let Some(dead) = attention.dead_letters.filter(|n| *n > 0) {
            p class="note warn" {
                (count(dead, "event")) " could not be processed. "
                a href={ (base) "/dead" } { "Review dead letters" }
            }
        }
        @if attention.marked > 0 {
            p class="note" {
                (terms.count_stale(attention.marked)) " in the grace period. "
                a href={ (base) "/marks" } { "Review or protect" }
            }
        }
        @if let Some(by) = plan.as_ref().and_then(|plan| console.last_approval.approver_of(plan.scan.id)) {
            p class="note warn" {
                (by) " approved this plan; the figures below predate its execution. "
                a href={ (base) "/acts" } { "See the outcomes" } ", or refresh the plan to see what remains."
            }
        }
        @if let Some(plan) = &plan { (unsecured_warning(base, plan)) (waiting_actions(plan)) }
        @match &plan {
            Some(plan) => (plan.shown.get_or_init(|| plan_summary(base, &PlanView::of(plan), &Vec::from_iter(plan.reported()), terms))),
            None if awaits_plan || planning.since_ms.is_some() => p class="card" data-awaits-plan[awaits_plan] { "The first plan is being created." },
            None if planning.can_plan => p class="card" { "There is no plan yet." },
            None => p class="card" { "This console has no metadata source to plan from (see --from)." },
        }
        @if let Some(plan) = &plan {
            @if plan.head.survey.is_some() { (orphan_sizes(plan)) } @else { (rest_section(&console, plan)) }
        }
        section class="card" {
            div class="row spread" { h2 { "Recent actions" } a href={ (base) "/acts" } { "All actions" } }
            (acts_table(base, &acts, OVERVIEW_ACTIONS, true))
            @if !acts.is_empty() { (tiered_note(console.terms)) }
        }
        @if let Some(scan) = &scan {
            p class="quiet small" {
                "Scan " a href=(timeline_url(base, &scan.id.to_string())) { code { (scan.id) } }
                " is " (status_label(&scan.state))
                @if let Some([read, all]) = scan.shards { ", " (read) " of " (all) " shards read" } "."
            }
        }
        (feed_warnings(feed.as_ref()))
        (console.audit_log_section(&user, "/"))
    };
    Ok(console.site.page(Some(&user), "/", "Reclaimable storage", query.done.as_deref(), body))
}

fn plan_summary(base: &str, plan: &PlanView, reported: &[(&str, u64)], terms: Terms) -> Markup {
    let held: Vec<Totals> = {
        let mut held: Vec<Totals> = plan.namespaces.iter().filter(|sum| sum.held_bytes > 0).cloned().collect();
        held.sort_by_key(|sum| std::cmp::Reverse(sum.held_bytes));
        held.truncate(8);
        held
    };
    let largest: Vec<Totals> = plan.namespaces.iter().filter(|sum| sum.bytes > 0).take(12).cloned().collect();
    let marked = plan.verdicts.iter().find(|sum| sum.name == Verdict::Mark.name()).map_or(0, |sum| sum.items);
    let actions = plan.total.items.saturating_sub(marked);
    let acting: Vec<Totals> = plan.reasons.iter().filter(|sum| sum.items > 0).cloned().collect();
    html! {
        section class="card" {
            div class="row spread" {
                div {
                    p class="big" { @if actions > 0 { (terms.size(plan.total.bytes)) } @else { "Nothing now" } }
                    p class="quiet" {
                        @if plan.total.ledgers > 0 { "in " (count(plan.total.ledgers, "ledger")) ", " }
                        @if actions > 0 { "by " (count(actions, "action")) } @else { "No action frees data" }
                        @if marked > 0 { ", and " (terms.count_stale(marked)) " to mark" }
                        ". Scanned: " (terms.count_resources(plan.topics))
                        @if plan.scanned_bytes > 0 { ", " (terms.size(signed(plan.scanned_bytes))) " (one replica)" } "."
                    }
                }
                a class="button main" href={ (base) "/plan?acts=true" } { "Review and approve" }
            }
            (storage_figures(plan.storage))
            @if marked > 0 {
                p class="note" {
                    "A marked " (terms.subscriber()) " keeps its backlog until its grace period ends. "
                    "A later plan discards the backlog only if the " (terms.subscriber()) " is still stale."
                }
            }
            @for warning in &plan.warnings {
                p class="note warn" { "Warning: " (warning) }
            }
            @if !plan.complete {
                p class="note warn" {
                    "Some metadata could not be read; the affected resources are kept: " (plan.problems.join("; "))
                }
            }
            @if plan.unknown > 0 {
                p class="note warn" {
                    (count(plan.unknown, "resource")) (if plan.unknown == 1 { " was" } else { " were" })
                    " not evaluated, so more may be "
                    "reclaimable. " a href={ (base) "/plan" } { "The plan" } " lists each with its reason."
                }
            }
            (treemap(base, &plan.namespaces, terms))
            div class="narrow" { (bars(base, &largest, "acts=true&namespace", Measure::Freed, terms)) }
            p class="quiet small" {
                "As of " (format_time(plan.now_ms)) ". Cluster: " code { (plan.cluster) } ". Scope: " (plan.scope) "."
            }
        }
        div class="grid" {
            section class="card" {
                h2 { "By reason" }
                @if acting.is_empty() { p class="quiet" { "No action is proposed." } }
                (bars(base, &acting, "acts=true&reason", Measure::Freed, terms))
            }
            section class="card" {
                h2 { "By verdict" }
                @let verdicts: Vec<Totals> =
                    plan.verdicts.iter().filter(|sum| sum.bytes > 0 || sum.held_bytes == 0).cloned().collect();
                (bars(base, &verdicts, "verdict", Measure::Freed, terms))
            }
            @if !reported.is_empty() {
                section class="card" {
                    h2 { "Report only" }
                    @for &(reason, items) in reported {
                        p {
                            a href={ (base) "/plan?verdict=report&reason=" (percent_encode(reason)) } { (reason) }
                            " · " (count(items, "item"))
                        }
                    }
                }
            }
            @if !held.is_empty() {
                section class="card" {
                    h2 { "Held by " (terms.holder()) "s" }
                    (bars(base, &held, "namespace", Measure::Held, terms))
                }
            }
        }
    }
}

/// What the length of a bar represents.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Measure {
    /// Reclaimable bytes.
    Freed,
    /// Bytes that cursors retain. The totals have no item count for these.
    Held,
}

/// A bar chart. Each bar links to the plan's list, with its name as the value of `filter`.
fn bars(base: &str, sums: &[Totals], filter: &str, measure: Measure, terms: Terms) -> Markup {
    let of = |sum: &Totals| if measure == Measure::Held { sum.held_bytes } else { sum.bytes };
    let most = sums.iter().map(of).max().unwrap_or(0).max(1);
    html! {
        ul class="bars" {
            @for sum in sums {
                @let width = 1000.0 * of(sum).max(0) as f64 / most as f64;
                li {
                    div class="label" {
                        a href=(format!("{base}/plan?{filter}={}", percent_encode(&sum.name))) {
                            @if sum.name.is_empty() { "(no reason given)" } @else { (sum.name) }
                        }
                        span {
                            (terms.size(of(sum)))
                            @if measure == Measure::Freed { " · " (count(sum.items, "item")) }
                        }
                    }
                    svg class="bar" viewBox="0 0 1000 1" preserveAspectRatio="none" aria-hidden="true" {
                        rect width=(format!("{width:.1}")) height="1" {}
                    }
                }
            }
        }
    }
}

/// Shortens a namespace to at most `capacity` characters. The tenant is dropped first, because neighbours share it.
fn shortened(name: &str, capacity: usize) -> String {
    let own = name.rsplit('/').next().unwrap_or(name);
    match [name, own].into_iter().find(|text| text.chars().count() <= capacity) {
        Some(whole) => whole.to_owned(),
        None if capacity < 4 => String::new(),
        None => own.chars().take(capacity - 1).chain(['…']).collect(),
    }
}

/// A treemap of reclaimable bytes by namespace.
fn treemap(base: &str, sums: &[Totals], terms: Terms) -> Markup {
    const WIDTH: f64 = 1200.0;
    const HEIGHT: f64 = 380.0;
    let shown: Vec<&Totals> = sums.iter().filter(|sum| sum.bytes > 0).collect();
    if shown.is_empty() {
        return html! {};
    }
    let sizes: Vec<f64> = shown.iter().map(|sum| sum.bytes as f64).collect();
    let areas = squarified(&sizes, Area { x: 0.0, y: 0.0, width: WIDTH, height: HEIGHT });
    // The number of characters of this width that fit.
    let capacity = |area: &Area, letter: f64| ((area.width - 16.0) / letter).max(0.0) as usize;
    html! {
        svg class="treemap wide" viewBox=(format!("0 0 {WIDTH} {HEIGHT}")) role="group"
            aria-label=(format!("Reclaimable bytes by {}", terms.group().to_lowercase())) {
            @for (index, (sum, area)) in shown.iter().zip(&areas).enumerate() {
                @let size = terms.size(sum.bytes);
                @let message = format!("{}: {size} in {}", sum.name, count(sum.items, "item"));
                a href=(format!("{base}/plan?acts=true&namespace={}", percent_encode(&sum.name))) {
                    title { (message) }
                    rect class=(format!("t{}", index % 8)) x=(format!("{:.1}", area.x)) y=(format!("{:.1}", area.y))
                        width=(format!("{:.1}", area.width)) height=(format!("{:.1}", area.height)) {}
                    @if area.height > 26.0 {
                        text x=(format!("{:.1}", area.x + 9.0)) y=(format!("{:.1}", area.y + 21.0)) {
                            (shortened(&sum.name, capacity(area, 8.6)))
                        }
                    }
                    @if area.height > 46.0 && size.len() <= capacity(area, 7.4) {
                        text class="size" x=(format!("{:.1}", area.x + 9.0)) y=(format!("{:.1}", area.y + 39.0)) {
                            (size)
                        }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use trimtab_runtime::internal::systems::{HEDWIG, JETSTREAM, PULSAR, Profile};

    use super::*;

    fn render_summary(system: &'static Profile, ledgers: u64, bytes: i64) -> String {
        let sum = |name: &str| Totals { name: name.to_owned(), items: 2, ledgers, bytes, held_bytes: 0 };
        let plan = PlanView {
            bookies: None,
            orphans: None,
            id: uuid::Uuid::nil(),
            target: "t".to_owned(),
            cluster: "c".to_owned(),
            scope: "everything".to_owned(),
            now_ms: 0,
            expires_ms: 0,
            complete: true,
            problems: Vec::new(),
            warnings: Vec::new(),
            topics: 3,
            seen_bytes: bytes.unsigned_abs(),
            scanned_bytes: bytes.unsigned_abs(),
            storage: None,
            selected_storage: None,
            unknown: 0,
            total: sum(""),
            namespaces: vec![sum("group")],
            verdicts: vec![sum("trim"), Totals { items: 1, ..sum(Verdict::Mark.name()) }],
            reasons: vec![sum("retention")],
        };
        plan_summary("", &plan, &[], Terms::of(system)).into_string()
    }

    #[test]
    fn hedwig_totals_are_shown_as_unknown() {
        let page = render_summary(HEDWIG, 5, 0);
        assert!(page.contains(">unknown size</p>") && page.contains("in 5 ledgers"), "{page}");
        assert!(!page.contains("0 B"), "{page}");
        assert!(render_summary(PULSAR, 5, 0).contains(">0 B</p>"));
    }

    #[test]
    fn jetstream_summary_uses_no_pulsar_terms() {
        let page = render_summary(JETSTREAM, 0, 2048).replace("namespace=", "");
        assert!(page.contains("3 streams") && page.contains("1 stale consumer"), "{page}");
        for word in ["topic", "namespace", "ledger", "subscriber", "cursor"] {
            assert!(!page.contains(word), "{word}: {page}");
        }
    }

    #[test]
    fn shortened_name_drops_the_tenant_first() {
        let names = [11, 10, 5, 3].map(|capacity| super::shortened("acme/bücher", capacity));
        assert_eq!(names, ["acme/bücher", "bücher", "büch…", ""]);
    }
}
