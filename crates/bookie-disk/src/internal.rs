//! Items that trimtab's crates share. They are unsupported and can change in any release.

pub use crate::actions::{name_ledger, record_planned};
pub use crate::estimate::{MEASURE, add_causes};
