//! Fault tests: misbehaving brokers, ZooKeeper outages, full disks, killed processes and operator mistakes. In every
//! case only due data is deleted, only deleted data is counted as freed, and the fault is reported.

mod auth;
mod broker_calls;
mod brokers;
mod clocks;
pub(crate) mod fixture;
mod follow;
mod follow_model;
mod in_process;
mod injection;
mod listings;
mod local;
mod model;
mod nth;
mod slow_reads;
mod spawned;
mod worker_loop;
mod zookeeper;
