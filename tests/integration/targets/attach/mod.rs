//! Acts on subscriptions of a real Pulsar: what is acknowledged is exactly what was decided on, and nobody who is connected, or comes
//! back at any moment, loses anything.

mod boundaries;
mod client;
mod ground;
mod online;
mod reach;
mod story;
mod together;
mod told;
mod undo;
