//! Tests of the workers, the bus, the console and the deployment files.

mod accounting;
mod audit_log;
mod bus;
mod bus_split;
mod bus_startup;
mod call_order;
mod compose;
mod connections;
mod console;
mod demo;
mod disks;
mod faults;
mod metrics;
mod mock_binary_port;
mod nats_cli;
mod pauses;
mod protection_store;
mod protections;
mod pulsar_admin_api;
mod pulsar_auth;
mod pulsar_confirm;
mod pulsar_metadata;
mod reports;
mod status;
mod targets;
mod workers;
