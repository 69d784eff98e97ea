//! `pulsar standalone` with RocksDB and stock settings, which trimtab reads through `--from http://…` alone.

mod fixture;
mod scenario;
mod tokens;
