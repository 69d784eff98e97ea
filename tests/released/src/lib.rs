//! Uses every item of the released Rust API: its paths, fields, variants, signatures and trait implementations. A
//! breaking change stops this crate from compiling. Do not edit it to make the build pass; see CONTRIBUTING.md.

#![cfg(test)]
#![allow(dead_code, deprecated, unused_imports, unused_variables, reason = "compiling this code is the test")]
#![allow(non_snake_case, reason = "a check is named after its item")]
#![allow(clippy::disallowed_types, reason = "the released types are under test")]
#![allow(
    clippy::implied_bounds_in_impls,
    clippy::match_single_binding,
    clippy::needless_lifetimes,
    clippy::type_complexity,
    reason = "each check spells out the released form"
)]

mod release_224e812;
mod release_ec960f3;
mod unnameable;

/// Programs may spawn a released future.
fn send<F: Send>(future: F) -> F {
    future
}

/// Checks the type of a field. A plain `&T` would also accept whatever dereferences to `T`.
fn is<T>(_: &impl Same<T>) {}

trait Same<T> {}

impl<T> Same<T> for T {}
