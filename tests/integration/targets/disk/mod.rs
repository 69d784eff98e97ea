//! Tests of `trimtab disk`.

mod fixture;
mod forecast;
mod report;
