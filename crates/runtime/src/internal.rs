//! Items that trimtab's crates share. They are unsupported and can change in any release.

pub mod audit;
pub mod systems;

use crate::metrics::{Declaration, Kind};

/// Whether an unplanned change has stopped the target.
pub static TARGET_STOPPED: Declaration = Declaration {
    name: "trimtab.target.stopped",
    kind: Kind::Gauge,
    unit: "",
    labels: &[],
    says: "1 while no action starts because one had an unplanned effect, until a user confirms that.",
};
