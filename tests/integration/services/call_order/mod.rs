//! Checks the call orders and guards that the protocol model assumes. `tests/model/README.md` maps them to tests.

mod backends;
mod bookkeeper;
mod decider;
mod executor;
mod fixture;
mod hedwig;
mod jetstream;
mod last_check;
mod mock_target;
mod notices;
mod pulsar;
mod recorder;
mod scanner;
mod scans;
mod stop;
mod sweep;
mod systems;
mod zookeeper;

#[path = "../../offline/subscribers/builders.rs"]
#[allow(dead_code, reason = "the offline tests use the other builders")]
mod candidates;
