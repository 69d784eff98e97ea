//! Tests of `trimtab disk`.
mod totals;
