//! Items that trimtab's crates share. They are unsupported and can change in any release.

mod name_check;

pub use self::name_check::{NameCheck, check_name};
