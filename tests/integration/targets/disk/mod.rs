//! Tests of `trimtab disk`.
