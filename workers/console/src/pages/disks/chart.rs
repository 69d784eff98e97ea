//! The chart of reclaimed space over time. Its labels are HTML, so that they stay readable at any width.

use maud::{Markup, html};

use crate::pages::{format_bytes, format_time};
use crate::views::{ReclaimedPoint, ReclaimedView};

/// A line: its style class, its name and its value at a point.
type Series = (&'static str, &'static str, fn(&ReclaimedPoint) -> u64);

const SERIES: [Series; 2] = [
    ("dead", "Decrease of dead bytes", |point| point.dead_bytes),
    ("total", "Decrease of directory size", |point| point.total_bytes),
];

pub(super) fn reclaimed(view: Option<&ReclaimedView>) -> Markup {
    let Some(view) = view else {
        return html! { p class="quiet" { "Unknown: this needs two complete measured reports of the same bookie." } };
    };
    let last = view.points.last().copied().unwrap_or_default();
    let top = last.dead_bytes.max(last.total_bytes);
    html! {
        div class="legend" {
            @for (class, name, value) in SERIES {
                span {
                    svg class="swatch line" aria-hidden="true" { path class=(class) d="M0 8h40" {} }
                    (name) ": " strong { (format_bytes(value(&last))) }
                }
            }
        }
        @if top > 0 {
            div class="chart quiet small" {
                div class="scale" { span { (format_bytes(top)) } span { "0" } }
                svg viewBox="0 0 1000 100" preserveAspectRatio="none" role="img"
                    aria-label="Reclaimed space over time; the table below has the values" {
                    @for (class, _, value) in SERIES { path class=(class) d=(steps(view, value, top)) {} }
                }
                div class="row spread" { (format_time(view.from_ms)) (format_time(view.until_ms)) }
            }
        }
        p class="quiet small" {
            "The decreases between a bookie's consecutive measured reports, added up since "
            (format_time(view.from_ms)) ". Both are lower bounds: deletions between two reports add dead bytes, and "
            "writes add to the directories. Estimates and incomplete reports are not counted."
        }
        @if top > 0 { (values(view)) }
    }
}

/// A line that rises at each point, because the time of a decrease between two reports is unknown.
fn steps(view: &ReclaimedView, value: fn(&ReclaimedPoint) -> u64, top: u64) -> String {
    let period = view.until_ms.saturating_sub(view.from_ms).max(1) as f64;
    let steps = view.points.iter().map(|point| {
        let x = 1000.0 * point.at_ms.saturating_sub(view.from_ms) as f64 / period;
        format!("H{x:.1}V{:.1}", 100.0 - 100.0 * value(point) as f64 / top as f64)
    });
    format!("M0 100{}H1000", steps.collect::<String>())
}

fn values(view: &ReclaimedView) -> Markup {
    html! {
        details {
            summary { "Values of the chart" }
            table class="stack" {
                thead { tr { th { "Until" } @for (_, name, _) in SERIES { th class="n" { (name) } } } }
                tbody { @for point in view.points.iter().rev() {
                    tr {
                        td class="when" data-label="Until" { (format_time(point.at_ms)) }
                        @for (_, name, value) in SERIES { td class="n" data-label=(name) { (format_bytes(value(point))) } }
                    }
                } }
            }
        }
    }
}
