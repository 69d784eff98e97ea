//! `pulsar standalone` with RocksDB and stock settings, which trimtab reads through `--from http://…` alone.

mod extended;
mod fixture;
mod scenario;
mod tokens;
