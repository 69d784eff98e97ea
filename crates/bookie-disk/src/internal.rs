//! Items that trimtab's crates share. They are unsupported and can change in any release.

pub use crate::estimate::{MEASURE, add_causes};
