//! Stacked bars by cause. Each cause has its own combination of tone and pattern, so that colour is not needed.

use maud::{Markup, html};
use trimtab_events::{DiskCause, DiskReport};

use crate::pages::format_bytes;

// The strokes of a tile of 8 × 8 pixels.
const PLAIN: &str = "";
const RISING: &str = "M-2 2l4-4M0 8l8-8M6 10l4-4";
const FALLING: &str = "M-2 6l4 4M0 0l8 8M6-2l4 4";
const ROWS: &str = "M0 4h8";
const COLUMNS: &str = "M4 0v8";
const DOTS: &str = "M3 4h2";
const CROSSES: &str = "M0 0l8 8M0 8l8-8";
const GRID: &str = "M0 4h8M4 0v8";
const WAVES: &str = "M0 6l4-4 4 4";
const SQUARES: &str = "M2 2h4v4h-4z";

/// The style class and the strokes of each cause. Live causes are dark, and dead ones are light.
const FILLS: [(DiskCause, &str, &str); 17] = [
    (DiskCause::Trimmable, "live-1", RISING),
    (DiskCause::Held, "live-2", COLUMNS),
    (DiskCause::Retained, "live-0", PLAIN),
    (DiskCause::Orphan, "live-3", DOTS),
    (DiskCause::Foreign, "live-1", ROWS),
    (DiskCause::OverReplicated, "live-2", FALLING),
    (DiskCause::Live, "live-0", WAVES),
    (DiskCause::Gc, "dead-0", PLAIN),
    (DiskCause::Minor, "dead-1", DOTS),
    (DiskCause::Major, "dead-0", RISING),
    (DiskCause::AboveThreshold, "dead-2", FALLING),
    (DiskCause::ActiveLog, "dead-1", COLUMNS),
    (DiskCause::Dead, "dead-1", WAVES),
    (DiskCause::Overhead, "other", ROWS),
    (DiskCause::Index, "other", GRID),
    (DiskCause::Damaged, "damaged", CROSSES),
    (DiskCause::Unknown, "unknown", SQUARES),
];

/// The definitions of the fills. A page with bars needs them once.
pub(super) fn patterns() -> Markup {
    html! {
        svg class="fills" aria-hidden="true" { defs {
            @for (cause, class, strokes) in FILLS {
                pattern id=(format!("fill-{}", cause.name())) class=(class) width="8" height="8"
                    patternUnits="userSpaceOnUse" {
                    rect width="8" height="8" {}
                    @if !strokes.is_empty() { path d=(strokes) {} }
                }
            }
        } }
    }
}

fn fill(cause: DiskCause) -> String {
    format!("url(#fill-{}) gray", cause.name())
}

/// The name of a cause, after a sample of its fill.
pub(super) fn cause_label(cause: DiskCause) -> Markup {
    html! {
        svg class="swatch" aria-hidden="true" { rect width="100%" height="100%" fill=(fill(cause)) {} }
        (cause.label())
    }
}

pub(super) fn legend(causes: impl Iterator<Item = DiskCause>) -> Markup {
    html! { div class="legend small" { @for cause in causes { span { (cause_label(cause)) } } } }
}

/// A bar whose full width stands for `scale` bytes. There is none if the report has no sizes.
pub(super) fn stacked_bar(report: &DiskReport, scale: u64) -> Markup {
    let percent = |bytes: u64| format!("{:.3}%", 100.0 * bytes as f64 / scale.max(1) as f64);
    let mut offset = 0_u64;
    let parts: Vec<_> = report
        .causes
        .iter()
        .map(|part| {
            let start = offset;
            offset = offset.saturating_add(part.bytes);
            (start, part, format!("{}: {}", part.cause.label(), format_bytes(part.bytes)))
        })
        .collect();
    let description: Vec<&str> = parts.iter().map(|(_, _, text)| text.as_str()).collect();
    html! {
        @if !parts.is_empty() {
            // Without a viewBox, the patterns keep their size at any width.
            svg class="stacked" role="img" aria-label=(description.join("; ")) {
                @for (start, part, text) in &parts {
                    rect x=(percent(*start)) width=(percent(part.bytes)) height="100%" fill=(fill(part.cause)) {
                        title { (text) }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_cause_has_a_fill_that_differs_without_colour() {
        let schema = schemars::schema_for!(DiskCause).to_value();
        let causes: BTreeSet<DiskCause> = FILLS.iter().map(|(cause, ..)| *cause).collect();
        assert_eq!(causes.len(), schema["oneOf"].as_array().unwrap().len());
        let is_dark = |class: &str| class.starts_with("live") || class == "damaged";
        let looks: BTreeSet<_> = FILLS.iter().map(|(_, class, strokes)| (is_dark(class), strokes)).collect();
        assert_eq!(looks.len(), FILLS.len());
    }
}
