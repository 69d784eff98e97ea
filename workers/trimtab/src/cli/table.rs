//! Formats the text output of plans and scans.

mod explain;
mod groups;
mod holds;
mod storage;
mod summary;
mod terms;
mod view;

use comfy_table::{CellAlignment, Table, presets};

pub(crate) use explain::{print_explanation, print_explanations};
use groups::Groups;
pub(crate) use holds::print_unsecured;
pub(crate) use storage::print_freed_storage;
pub(crate) use summary::{survey, tally, totals};
pub(crate) use terms::{describe_freed, ledger_size};
pub(crate) use trimtab_events::internal::units::show_size as size;
pub(crate) use trimtab_runtime::internal::printable;
pub(crate) use trimtab_scanner::internal::view::describe_proposed as proposed;
pub(crate) use view::{
    print_accounting, print_actions, print_rest, print_result_and_losses, print_section, print_text, print_view,
};

/// A table without borders. `right` lists the indexes of the right-aligned columns.
pub(crate) fn table(header: &[&str], right: &[usize]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(header);
    for index in right {
        if let Some(column) = table.column_mut(*index) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    table
}

/// Prints a table so that it fits the terminal.
pub(crate) fn print(table: &Table) {
    for line in crate::terminal::table::fit(table, crate::terminal::layout::Width::of_stdout()) {
        println!("{line}");
    }
}
