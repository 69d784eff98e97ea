//! Enforces `max_acts` and `max_bytes` during execution, across all executors.

use serde::{Deserialize, Serialize};
use trimtab_policy::mutant;
use trimtab_runtime::worker::Failure;
use uuid::Uuid;

use super::Scans;
use crate::caps::Caps;

/// The part of `max_acts` and `max_bytes` that the actions of a scan have reserved.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Budget {
    /// The number of reserved actions.
    pub acts: u64,
    /// The reserved bytes.
    pub bytes: u64,
}

/// One action's request for a part of the budget.
pub(super) struct Reservation {
    bytes: u64,
    caps: Caps,
}

impl Budget {
    fn reserve(&mut self, Reservation { bytes, caps }: &Reservation) -> bool {
        let (acts, all) = (self.acts + 1, self.bytes.saturating_add(*bytes));
        if (acts > caps.max_acts || all > caps.max_bytes) && !mutant!(IgnoreBudget) {
            return false;
        }
        (self.acts, self.bytes) = (acts, all);
        true
    }
}

impl Scans {
    /// The budget that the actions of a scan have reserved.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn budget(&self, scan: Uuid) -> Result<Budget, Failure> {
        Ok(self.get(&format!("budget/{scan}")).await?.map(|(budget, _)| budget).unwrap_or_default())
    }

    /// Reserves one action and its bytes in a scan's budget. Returns `false` if that would exceed a safety limit.
    ///
    /// Concurrent reservations are stored together, but each is checked on its own. Nothing is reserved in advance.
    ///
    /// # Errors
    /// If the store fails. The reservation may then remain, as it does if a process exits before the action. This can
    /// only reduce the remaining budget.
    pub async fn reserve(&self, scan: Uuid, bytes: u64, caps: &Caps) -> Result<bool, Failure> {
        let (scans, key) = (self.clone(), format!("budget/{scan}"));
        let reservation = Reservation { bytes, caps: *caps };
        let submitted = self.reservations.submit(key.clone(), reservation, std::future::ready(()), |reservations| {
            scans.update_in_batch(key, reservations, Budget::reserve)
        });
        submitted.await
    }

    /// Releases the reservation of an action that was not started.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn release_reservation(&self, scan: Uuid, bytes: u64) -> Result<(), Failure> {
        self.update_or_default(&format!("budget/{scan}"), |budget: &mut Budget| {
            (budget.acts, budget.bytes) = (budget.acts.saturating_sub(1), budget.bytes.saturating_sub(bytes));
        })
        .await
    }
}
