//! Many worker processes on a real nats-server and a real ZooKeeper, with mock brokers: shared rate limits, paused
//! scanners, full queues, and killed workers and servers. The tests compute independently which ledgers are due.

mod deferrals;
mod fire;
mod limits;
mod paused;
mod pressure;
mod support;

use crate::faults::fixture;
