//! Disk reports on their way from `trimtab disk` over NATS to the console and the metrics.

mod browser;
mod bus;
mod fixture;
mod large_cluster;
