//! Black-box tests of the `trimtab` binary: no command touches a protected resource, and all commands agree on names,
//! stores, clusters and limits.

#[path = "protections/apply.rs"]
mod apply;
#[path = "protections/cases.rs"]
mod cases;
#[path = "protections/cli.rs"]
mod cli;
#[path = "protections/clusters.rs"]
mod clusters;
#[path = "protections/compatibility.rs"]
mod compatibility;
#[path = "protections/console.rs"]
mod console;
#[path = "protections/entry_points.rs"]
mod entry_points;
#[path = "protections/matrix.rs"]
mod matrix;
#[path = "protections/names.rs"]
mod names;
#[path = "protections/nats.rs"]
mod nats;
#[path = "protections/pulsar.rs"]
mod pulsar;
#[path = "protections/shares.rs"]
mod shares;
#[path = "protections/stores.rs"]
mod stores;
#[path = "protections/subscribers.rs"]
mod subscribers;
#[path = "protections/warnings.rs"]
mod warnings;
