//! Items that trimtab's crates share. They are unsupported and can change in any release.

pub mod caveats;
pub mod view;

pub use crate::clean_up::delete_old_scans;
pub use crate::ledger_causes::record_ledger_causes_with;
pub use crate::plan::digest::{Digesting, PlanDigest};
pub use crate::plan::limits::{Excess, find_excess};
pub use crate::plan::reader::{PlanFile, ReadError, read_plan};
pub use crate::rescans::Rescans;
pub use crate::scanner::{ScanSettings, with_settings};
pub use crate::triggers::request::{BY_HEADER, caller_name, request_scans};
pub use crate::triggers::trail::record_merge;
