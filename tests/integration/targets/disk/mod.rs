//! Tests of `trimtab disk`.

mod fixture;
mod report;
