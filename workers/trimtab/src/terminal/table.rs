//! Fits a table to the terminal without breaking a name, a number or a unit.

use comfy_table::{ColumnConstraint, Row, Table};
use textwrap::core::display_width;
use trimtab_runtime::internal::printable;

use super::layout::Width;

/// Sentences in a narrower column are hard to read.
const MIN_PROSE_COLUMNS: usize = 24;

/// The lines of a table without borders, with escaped cells. A limited width drops the empty columns, then wraps the
/// last column, and else stacks each row. Without a limit, the columns keep their positions for scripts.
pub(crate) fn fit(table: &Table, width: Width) -> Vec<String> {
    let mut table = table.clone();
    let columns = table.column_count();
    let cells = |row: &Row| {
        let mut cells = Vec::from_iter(row.cell_iter().map(|cell| printable(&cell.content())));
        cells.resize(columns, String::new());
        cells
    };
    let header = cells(table.header().unwrap_or(&Row::new()));
    let mut rows = Vec::from_iter(table.row_iter().map(cells));
    let is_shown = |&at: &usize| !width.is_limited() || rows.is_empty() || rows.iter().any(|row| has_value(&row[at]));
    let shown = Vec::from_iter((0..columns).filter(is_shown));
    let Some((&last, others)) = shown.split_last() else { return Vec::new() };

    let widest = |at: usize| rows.iter().chain([&header]).map(|row| display_width(&row[at])).max().unwrap_or(0);
    // Each column has a space on both sides, and the last space is trimmed.
    let rest = Width(width.0.saturating_sub(others.iter().map(|at| widest(*at) + 2).sum::<usize>() + 1));
    if widest(last) > rest.0 {
        let wrapped = Vec::from_iter(rows.iter().map(|row| wrap_cell(rest, "", &row[last])));
        let fits = wrapped.iter().chain([&header[last]]).flat_map(|cell| cell.lines()).all(|line| rest.fits(line));
        if !fits || rest.0 < MIN_PROSE_COLUMNS {
            return rows.iter().flat_map(|row| stack(&header, row, width)).collect();
        }
        rows.iter_mut().zip(wrapped).for_each(|(row, cell)| row[last] = cell);
    }
    table.row_iter_mut().zip(rows).for_each(|(row, cells)| *row = Row::from(cells));
    for column in table.column_iter_mut().filter(|column| !shown.contains(&column.index)) {
        column.set_constraint(ColumnConstraint::Hidden);
    }
    table.lines().map(|line| line.trim_end().to_owned()).collect()
}

fn has_value(cell: &str) -> bool {
    !matches!(cell, "" | "-")
}

/// A cell that starts with a path or a resource name stays whole, because the name can contain spaces.
fn wrap_cell(width: Width, prefix: &str, cell: &str) -> String {
    let is_name = cell.split(' ').next().is_some_and(|word| word.contains('/') && !word.ends_with(':'));
    if is_name { format!("{prefix}{cell}") } else { width.wrap(prefix, cell) }
}

/// One row as `HEADING: value` pairs. Its further lines are indented.
fn stack(header: &[String], row: &[String], width: Width) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for (heading, cell) in header.iter().zip(row).filter(|(_, cell)| has_value(cell)) {
        let label = if heading.is_empty() { String::new() } else { format!("{heading}: ") };
        let indent = if lines.is_empty() { " " } else { "   " };
        match lines.last_mut() {
            Some(line) if width.fits(&format!("{line}  {label}{cell}")) => *line += &format!("  {label}{cell}"),
            _ => {
                let mut text = wrap_cell(width, &format!("{indent}{label}"), cell);
                if !label.is_empty() && !text.lines().all(|line| width.fits(line)) {
                    text = format!("{indent}{heading}:\n{}", wrap_cell(width, "     ", cell));
                }
                lines.extend(text.lines().map(str::to_owned));
            }
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(name: &str, columns: usize) -> Vec<String> {
        let mut table = Table::new();
        table.load_style(comfy_table::presets::NOTHING).set_header(["NAME", "LEDGERS", "SIZE", "NEXT"]);
        table.add_row([name, "-", "1.5 MiB", "wait for the next pass, or add space"]);
        fit(&table, Width(columns))
    }

    #[test]
    fn pipe_keeps_every_column_and_one_line_per_row() {
        assert_eq!(lines("a\nb", usize::MAX)[1..], [" a\\nb  -        1.5 MiB  wait for the next pass, or add space"]);
    }

    #[test]
    fn empty_column_is_dropped_and_the_last_wraps() {
        let expected =
            [" NAME  SIZE     NEXT", " a/b   1.5 MiB  wait for the next pass,", "                or add space"];
        assert_eq!(lines("a/b", 40), expected);
    }

    #[test]
    fn name_and_size_stay_whole_at_every_width() {
        let name = "acme/日本語/t?subscription=my app";
        for columns in 40..100 {
            let lines = lines(name, columns);
            assert!(lines.iter().all(|line| Width(columns).fits(line)), "{columns}: {lines:#?}");
            assert!([name, "1.5 MiB"].iter().all(|cell| lines.iter().any(|line| line.contains(cell))), "{lines:#?}");
        }
    }
}
