//! Lays out the view of a plan for a terminal.

use trimtab_events::names::Naming;
use trimtab_events::{Accounting, SurveyReport};
use trimtab_runtime::internal::systems::Profile;
use trimtab_scanner::internal::Excess;
use trimtab_scanner::internal::view::{Action, Block, Detail, LOSSES_TITLE, PlanView, REST_TITLE, describe_accounting};

use super::{print, print_unsecured, printable, survey, table};
use crate::terminal::layout::Width;

/// Prints everything but the next command.
pub(crate) fn print_view(view: &PlanView<'_>, excess: Option<&Excess>) {
    print_result_and_losses(view, excess);
    let (largest, all) = (&view.items.actions.largest, view.items.actions.count());
    let title = match largest.len() as u64 {
        listed if listed < all => format!("Largest actions ({listed} of {all})"),
        _ => "Actions".to_owned(),
    };
    print_actions(&title, largest, view.system);
    print_rest(view);
}

pub(crate) fn print_result_and_losses(view: &PlanView<'_>, excess: Option<&Excess>) {
    view.result().into_iter().chain(excess.map(Excess::to_string)).for_each(|sentence| print_text(&sentence));
    print_section(LOSSES_TITLE, &view.items.losses.describe(view.notes, view.system, view.detail));
    print_unsecured(&view.items.unsecured);
}

/// Prints one line for each action. A long name loses its scheme or gets its own line, but can still be copied.
pub(crate) fn print_actions(title: &str, actions: &[Action], system: &Profile) {
    if actions.is_empty() {
        return;
    }
    let rows = || actions.iter().map(|action| (action.cells(system), action.subject.as_str()));
    let mut widths = [0; 3];
    for (cells, _) in rows() {
        for (column, cell) in cells.iter().enumerate().filter(|(_, cell)| !cell.is_empty()) {
            widths[column] = widths[column].max(cell.chars().count()).max(Action::HEADER[column].len());
        }
    }
    println!("\n{title}:");
    let ([first, second, third], width) = (widths, Width::of_stdout());
    let room =
        Width(width.0.saturating_sub(widths.iter().filter(|cell| **cell > 0).map(|cell| cell + 2).sum::<usize>() + 2));
    let keeps_scheme = actions.iter().all(|action| room.fits(&printable(&action.subject)));
    for ([verdict, frees, discards], name) in [(Action::HEADER.map(str::to_owned), "NAME")].into_iter().chain(rows()) {
        let discards = if third > 0 { format!("  {discards:>third$}") } else { String::new() };
        let figures = format!("  {verdict:<first$}  {frees:>second$}{discards}");
        match printable(if keeps_scheme { name } else { Naming::split(name).1 }) {
            name if room.fits(&name) => println!("{figures}  {name}"),
            name => println!("{}\n    {name}", figures.trim_end()),
        }
    }
}

pub(crate) fn print_rest(view: &PlanView<'_>) {
    print_section(REST_TITLE, &view.rest());
    if let Some(report) = &view.plan.survey {
        println!();
        let comparison = if view.detail == Detail::Full { report.comparison.clone() } else { Default::default() };
        survey(&SurveyReport { comparison, ..report.clone() }, view.items.actions.proposed.acts)
            .lines()
            .for_each(print_text);
    }
}

/// Prints what holds the rest after a scan that has no plan.
pub(crate) fn print_accounting(all: &Accounting, system: &Profile) {
    print_section(REST_TITLE, &describe_accounting(all, system));
}

/// Prints one paragraph, even if a name in it has a line break.
pub(crate) fn print_text(text: &str) {
    print_wrapped!("{}", printable(text));
}

pub(crate) fn print_section(title: &str, blocks: &[Block]) {
    if !blocks.is_empty() {
        println!("\n{title}:");
    }
    let (width, mut note_indent) = (Width::of_stdout(), 2);
    for (index, block) in blocks.iter().enumerate() {
        let (prefix, text) = match block {
            Block::Point(text) => ("  - ".to_owned(), text),
            Block::Amount(size, text) => (format!(" {size:>10}  "), text),
            Block::Note(text) => (" ".repeat(note_indent), text),
            Block::Paragraph(text) => {
                print!("{}", if index > 0 { "\n" } else { "" });
                (" ".to_owned(), text)
            }
            Block::Code(lines) => {
                print!("\n{lines}");
                continue;
            }
            Block::Table { header, numeric, rows } => {
                let is_titled = matches!(blocks[..index].last(), None | Some(Block::Paragraph(_)));
                print!("{}", if is_titled { "" } else { "\n" });
                print_table(header, numeric, rows);
                continue;
            }
        };
        note_indent = prefix.len();
        println!("{}", width.wrap(&prefix, &printable(text)));
    }
}

fn print_table(header: &[String], numeric: &[usize], rows: &[Vec<String>]) {
    let header = Vec::from_iter(header.iter().map(|title| title.to_uppercase()));
    let mut out = table(&Vec::from_iter(header.iter().map(String::as_str)), numeric);
    out.add_rows(rows.iter().map(|cells| cells.iter().map(|cell| printable(cell))));
    print(&out);
}
