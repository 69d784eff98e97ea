//! What goes wrong around trimtab: brokers that misbehave, a ZooKeeper that goes away, disks that are full, processes that are
//! killed, people who mistype. Each time: nothing is freed that was not to be, nothing is counted as freed that is not, and
//! whoever looks is told.

mod auth;
mod brokers;
mod calls;
mod clocks;
mod deaf;
mod endings;
mod follow;
pub(crate) mod ground;
mod inside;
mod listings;
mod local;
mod model;
mod nth;
mod points;
mod spawned;
mod zookeeper;
