//! Orphan ledgers: the captured tree, read from a snapshot and live, and what errors and lies in either make of it.

mod captured;
mod cases;
mod exclusive;
mod fake;
mod faults;
mod look;
mod names;
mod properties;
mod real;
mod roles;
mod stores;
mod world;
