//! Lays out the view of a plan that the command line prints too.

use maud::{Markup, html};
use trimtab_runtime::internal::printable;
use trimtab_scanner::internal::view::{Block, Detail, PlanView, REST_TITLE, describe_backlogs};

use super::with_code;
use crate::Console;
use crate::plan_index::PlanIndex;

pub(super) fn rest_section(console: &Console, index: &PlanIndex) -> Markup {
    let (system, detail) = (console.terms.system(), Detail::Brief);
    let section = console.plan_runner.origin.as_ref().and_then(|origin| origin.section_name());
    let backlogs = &describe_backlogs(&index.backlogs, system, section, detail);
    let rest =
        PlanView { plan: &index.head, notes: &index.notes, items: &index.items, backlogs, system, detail }.rest();
    html! { @if !rest.is_empty() { section class="card" id="rest" { h2 { (REST_TITLE) } (blocks(&rest)) } } }
}

pub(super) fn unsecured_warning(base: &str, index: &PlanIndex) -> Markup {
    html! {
        @if index.items.unsecured.namespaces().next().is_some() {
            p class="note warn" {
                "Pulsar's own policies may delete protected data. " a href={ (base) "/marks#unsecured" } { "Secure it" }
            }
        }
    }
}

pub(super) fn blocks(all: &[Block]) -> Markup {
    let sentence = |text: &str| with_code(&printable(text));
    html! {
        @for block in all {
            @match block {
                Block::Point(text) => p class="point" { (sentence(text)) },
                Block::Amount(size, text) => p class="point" { strong { (size) } " " (sentence(text)) },
                Block::Note(text) => p class="detail" { (sentence(text)) },
                Block::Paragraph(text) => p { (sentence(text)) },
                Block::Code(lines) => pre tabindex="0" { (lines) },
                Block::Table { header, numeric, rows } => (table(header, numeric, rows)),
            }
        }
    }
}

/// The statements among `all`, one on each line, for a dialog.
pub(super) fn plain_points(all: &[Block]) -> String {
    let line = |block: &Block| match block {
        Block::Point(text) => Some(format!("- {}\n", printable(text.trim_end_matches(':')))),
        _ => None,
    };
    all.iter().filter_map(line).collect()
}

fn table(header: &[String], numeric: &[usize], rows: &[Vec<String>]) -> Markup {
    let class = |column: usize| numeric.contains(&column).then_some("n");
    html! {
        div class="scroll" { table class="stack" {
            thead { tr { @for (column, title) in header.iter().enumerate() { th class=[class(column)] { (title) } } } }
            tbody {
                @for row in rows {
                    tr {
                        @for (column, (cell, title)) in row.iter().zip(header).enumerate() {
                            td class=[class(column)] data-label=(title) { (cell) }
                        }
                    }
                }
            }
        } }
    }
}
