//! Prints disk reports.

use trimtab_events::DiskReport;

use crate::cli::Context;

pub(super) fn print_reports(_: &Context, reports: &[DiskReport], _: bool) -> anyhow::Result<()> {
    println!("{}", serde_json::json!({"bookies": reports}));
    Ok(())
}
