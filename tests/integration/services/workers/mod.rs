//! Many workers, any of which may die, on a real nats-server and a real ZooKeeper, against brokers that are only played: limits that all
//! keep together, scanners that are paused, queues that are full, servers that are killed. The oracle is the test's own: which ledgers
//! were due.

mod crew;
mod deferrals;
mod fire;
use crate::faults::ground;
mod limits;
mod paused;
mod pressure;
