//! Orphan ledgers: the captured tree, read from a snapshot and live, and what errors and lies in either make of it.

mod captured;
mod cases;
mod fake;
mod faults;
mod look;
mod properties;
mod real;
mod roles;
mod world;
