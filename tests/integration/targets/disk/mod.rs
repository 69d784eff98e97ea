//! Tests of `trimtab disk`.

mod bookies;
mod fixture;
mod forecast;
mod report;
