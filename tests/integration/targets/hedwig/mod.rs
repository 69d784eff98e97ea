//! Hedwig: the formats against what real hubs wrote and sent, the inventory, and acts on real hubs.

mod acts;
mod fixture;
mod hubs;
mod region;
mod steps;
mod story;
mod together;
mod wire;
