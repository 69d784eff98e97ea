//! Items that trimtab's crates share. They are unsupported and can change in any release.
//!
//! Most of them keep protections from being lost. The store has a `record` with its identity and the clusters behind
//! its target names. Each state directory has a `memory` of the store, which is a `backup`. The `guard` compares the
//! two on every read, and blocks actions until an operator has used `restore`.

mod backup;
mod blocked;
mod cluster_tag;
mod guard;
mod memory;
mod name_check;
pub(crate) mod record;
mod restore;
mod scan_protections;
pub mod scans;
pub mod status;
pub(crate) mod store_view;
pub mod wakes;
mod worker;

pub use self::backup::{Backup, BackupError, SavedProtection};
pub use self::blocked::Blocked;
pub use self::cluster_tag::{ClusterTag, Owner, TargetCluster};
pub use self::guard::{Guard, GuardedTarget};
pub use self::memory::RememberedStore;
pub use self::name_check::{NameCheck, check_name};
pub use self::restore::{Accepted, Imported};
pub use self::worker::{PausedWorker, Precondition};
pub use crate::activity::history::{is_briefly_paused, with_scope};
pub use crate::activity::in_flight::InFlight;
pub use crate::activity::spelling::is_stored_spelling;
pub use crate::activity::sweep::Sweep;
pub use crate::activity::visits::{Role, discount_loads, record_visit};
pub use crate::documents::{Listing, put, put_if};
pub use crate::scans::limits::{describe_excess, sufficient_caps};
pub use crate::scans::progress::scan_stop;
pub use crate::scans::stops::{Stop, Stops};
