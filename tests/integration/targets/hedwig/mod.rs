//! Hedwig: the formats, checked against recordings of real hubs, the inventory, and actions on real hubs.

mod actions;
mod fixture;
mod hubs;
mod late_delivery;
mod moments;
mod region;
mod scenario;
mod silence;
mod steps;
mod together;
mod wire;
