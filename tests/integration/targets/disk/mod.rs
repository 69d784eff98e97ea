//! Tests of `trimtab disk`.

mod bookies;
