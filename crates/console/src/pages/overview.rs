//! What would be freed, and what happens.

use axum::Extension;
use axum::extract::{Query, State};
use maud::{Markup, html};
use trimtab_events::Verdict;

use super::acts::acts_table;
use super::{Answer, Here, bytes, count, escaped, hearing_note, looking, story_of, unsigned, when};
use crate::access::Who;
use crate::api::ListQuery;
use crate::treemap::{Area, squarified};
use crate::views::{ACTS, PlanView, Status, SumView};

pub(crate) async fn overview(
    State(console): Here,
    Extension(who): Extension<Who>,
    Query(query): Query<ListQuery>,
) -> Answer {
    let plan = console.looker.present();
    let Status { looking: look, hearing, scan, attention, acts, .. } = console.status().await?;
    let body = html! {
        div class="row spread" { h1 { "What would be freed" } (looking(&console, &who, &look)) }
        @if attention.stopped {
            p class="note warn" { "The last scan is stopped: nothing of it is carried out. " a href="/limits" { "See why, and confirm" } }
        }
        @if attention.dead_letters.is_some_and(|n| n > 0) {
            p class="note warn" {
                (count(attention.dead_letters.unwrap_or(0), "event was", "events were")) " given up. " a href="/dead" { "See why, and put back" }
            }
        }
        @if attention.marked > 0 {
            p class="note" { (count(attention.marked, "subscriber is", "subscribers are")) " in the grace period. " a href="/marks" { "See which, and protect" } }
        }
        @if let Some(by) = plan.as_ref().and_then(|plan| console.approving.by(plan.scan.id)) {
            p class="note warn" {
                (by) " approved this plan: its figures are from before that. " a href="/acts" { "See what came of it" } ", or look again for what is left."
            }
        }
        @match &plan {
            Some(plan) => (plan.shown.get_or_init(|| plan_summary(&PlanView::of(plan)))),
            None if look.since_ms.is_some() => p class="card" { "The first plan is being made." },
            None if look.can_look => p class="card" { "There is no plan yet." },
            None => p class="card" { "This console makes no plans: it was not told what to read (see --from)." },
        }
        section class="card" {
            div class="row spread" { h2 { "What happens" } a href="/acts" { "All acts" } }
            (acts_table(&acts, ACTS, true))
        }
        @if let Some(scan) = &scan {
            p class="quiet small" {
                "Scan " a href=(story_of(&scan.id.to_string())) { code { (scan.id) } } " is " (scan.state)
                @if let Some([read, all]) = scan.shards { ", " (read) " of " (all) " shards read" } "."
            }
        }
        (hearing_note(hearing.as_ref()))
        (console.record_note(&who, "/"))
    };
    Ok(console.page(Some(&who), "/", "What would be freed", query.done.as_deref(), body))
}

fn plan_summary(plan: &PlanView) -> Markup {
    let held: Vec<SumView> = {
        let mut held: Vec<SumView> = plan.namespaces.iter().filter(|sum| sum.held_bytes > 0).cloned().collect();
        held.sort_by_key(|sum| std::cmp::Reverse(sum.held_bytes));
        held.truncate(8);
        held
    };
    let largest: Vec<SumView> = plan.namespaces.iter().filter(|sum| sum.bytes > 0).take(12).cloned().collect();
    let announced = plan.verdicts.iter().find(|sum| sum.name == Verdict::Mark.name()).map_or(0, |sum| sum.items);
    let acting: Vec<SumView> = plan.reasons.iter().filter(|sum| sum.items > 0).cloned().collect();
    html! {
        section class="card" {
            div class="row spread" {
                div {
                    p class="big" { (bytes(plan.total.bytes)) }
                    p class="quiet" {
                        @if plan.total.ledgers > 0 { "in " (count(plan.total.ledgers, "ledger", "ledgers")) ", " }
                        "by " (count(plan.total.items.saturating_sub(announced), "act", "acts"))
                        @if announced > 0 { ", and " (count(announced, "stale subscriber", "stale subscribers")) " announced" }
                        "; of " (unsigned(plan.seen_bytes)) " in " (count(plan.topics, "topic", "topics")) " seen (one replica)"
                    }
                }
                a class="button main" href="/plan?acts=true" { "Review and approve" }
            }
            @if announced > 0 {
                p class="note" {
                    "What is announced stays until its grace is over. It goes only if it is still stale then, by a later plan."
                }
            }
            @for warning in &plan.warnings {
                p class="note warn" { "Warning: " (warning) }
            }
            @if !plan.complete {
                p class="note warn" { "Not everything could be read, and what could not be read is kept: " (plan.problems.join("; ")) }
            }
            @if plan.unknown > 0 {
                p class="note warn" { (count(plan.unknown, "resource was", "resources were")) " not evaluated, so more may be reclaimable. " a href="/plan" { "The plan" } " lists each with its reason." }
            }
            (treemap(&plan.namespaces))
            div class="narrow" { (bars(&largest, "acts=true&namespace", Measure::Freed)) }
            p class="quiet small" { "As seen at " (when(plan.now_ms)) " of " code { (plan.cluster) } ", " (plan.scope) "." }
        }
        div class="grid" {
            section class="card" {
                h2 { "Why it may go" }
                @if acting.is_empty() { p class="quiet" { "No action is proposed." } }
                (bars(&acting, "acts=true&reason", Measure::Freed))
            }
            section class="card" {
                h2 { "What would be done" }
                @let verdicts: Vec<SumView> = plan.verdicts.iter().filter(|sum| sum.bytes > 0 || sum.held_bytes == 0).cloned().collect();
                (bars(&verdicts, "verdict", Measure::Freed))
            }
            @if !held.is_empty() {
                section class="card" {
                    h2 { "Held back by cursors" }
                    (bars(&held, "namespace", Measure::Held))
                }
            }
        }
    }
}

/// What the length of a bar says.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Measure {
    /// Bytes that would go.
    Freed,
    /// Bytes that cursors hold. Sums do not count the items that these are in.
    Held,
}

/// Sums as bars, each of which leads to the plan's list with its name as the value of `filter`.
fn bars(sums: &[SumView], filter: &str, measure: Measure) -> Markup {
    let of = |sum: &SumView| if measure == Measure::Held { sum.held_bytes } else { sum.bytes };
    let most = sums.iter().map(of).max().unwrap_or(0).max(1);
    html! {
        ul class="bars" {
            @for sum in sums {
                @let width = 1000.0 * of(sum).max(0) as f64 / most as f64;
                li {
                    div class="label" {
                        a href=(format!("/plan?{filter}={}", escaped(&sum.name))) { @if sum.name.is_empty() { "(no reason given)" } @else { (sum.name) } }
                        span { (bytes(of(sum))) @if measure == Measure::Freed { " · " (count(sum.items, "item", "items")) } }
                    }
                    svg class="bar" viewBox="0 0 1000 1" preserveAspectRatio="none" aria-hidden="true" {
                        rect width=(format!("{width:.1}")) height="1" {}
                    }
                }
            }
        }
    }
}

/// A namespace's name in at most `room` letters. Its tenant goes first, since neighbours share that.
fn shortened(name: &str, room: usize) -> String {
    let own = name.rsplit('/').next().unwrap_or(name);
    match [name, own].into_iter().find(|text| text.chars().count() <= room) {
        Some(whole) => whole.to_owned(),
        None if room < 4 => String::new(),
        None => own.chars().take(room - 1).chain(['…']).collect(),
    }
}

/// Namespaces as areas.
fn treemap(sums: &[SumView]) -> Markup {
    const WIDTH: f64 = 1200.0;
    const HEIGHT: f64 = 380.0;
    let shown: Vec<&SumView> = sums.iter().filter(|sum| sum.bytes > 0).collect();
    if shown.is_empty() {
        return html! {};
    }
    let sizes: Vec<f64> = shown.iter().map(|sum| sum.bytes as f64).collect();
    let areas = squarified(&sizes, Area { x: 0.0, y: 0.0, width: WIDTH, height: HEIGHT });
    // How many letters of this width fit.
    let room = |area: &Area, letter: f64| ((area.width - 16.0) / letter).max(0.0) as usize;
    html! {
        svg class="treemap wide" viewBox=(format!("0 0 {WIDTH} {HEIGHT}")) role="group" aria-label="Reclaimable bytes by namespace" {
            @for (index, (sum, area)) in shown.iter().zip(&areas).enumerate() {
                @let says = format!("{}: {} in {}", sum.name, bytes(sum.bytes), count(sum.items, "item", "items"));
                a href=(format!("/plan?acts=true&namespace={}", escaped(&sum.name))) {
                    title { (says) }
                    rect class=(format!("t{}", index % 8)) x=(format!("{:.1}", area.x)) y=(format!("{:.1}", area.y))
                        width=(format!("{:.1}", area.width)) height=(format!("{:.1}", area.height)) {}
                    @if area.height > 26.0 {
                        text x=(format!("{:.1}", area.x + 9.0)) y=(format!("{:.1}", area.y + 21.0)) { (shortened(&sum.name, room(area, 8.6))) }
                    }
                    @let size = bytes(sum.bytes);
                    @if area.height > 46.0 && size.len() <= room(area, 7.4) {
                        text class="size" x=(format!("{:.1}", area.x + 9.0)) y=(format!("{:.1}", area.y + 39.0)) { (size) }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_name_that_does_not_fit_keeps_what_tells_it_apart() {
        let names = [11, 10, 5, 3].map(|room| super::shortened("acme/bücher", room));
        assert_eq!(names, ["acme/bücher", "bücher", "büch…", ""]);
    }
}
