//! The plan of `disk free`, and its safety limits.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use trimtab_events::internal::shares::{ResourceCounts, ResourceShares};
use trimtab_events::{Proposed, ScanRef, ScanReport, Scope};
use trimtab_recovery::internal::{Override, Removal, Selection};
use trimtab_runtime::internal::systems::KAFKA;
use trimtab_scanner::internal::{Excess, PlanFile};
use trimtab_state::caps::Caps;
use trimtab_state::internal::describe_excess;
use trimtab_state::internal::scans::Resources;
use trimtab_state::scans::check_clock_skew;
use uuid::Uuid;

use crate::cli::plan::ApplyHint;
use crate::error::Usage;

const FORMAT_FAMILY: &str = "trimtab.kafka-plan.";
pub(super) const FORMAT: &str = "trimtab.kafka-plan.v1";

/// The segments to remove from one broker. An unknown field could restrict that, so it is an error.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FreePlan {
    pub(super) format: String,
    pub(super) id: Uuid,
    pub(super) created_ms: i64,
    pub(super) expires_ms: i64,
    pub(super) cluster_id: String,
    pub(super) broker: String,
    pub(super) log_dirs: Vec<PathBuf>,
    pub(super) properties: PathBuf,
    pub(super) settings_ms: Option<i64>,
    pub(super) overrides: BTreeMap<String, Override>,
    pub(super) exclude: Vec<String>,
    pub(super) move_to: Option<PathBuf>,
    /// Where the protections were read.
    pub(super) state_dir: Option<PathBuf>,
    pub(super) nats_store: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) apply: Option<ApplyHint>,
    pub(super) selection: Selection,
}

impl FreePlan {
    /// Returns `None` if the file is not of this kind.
    pub(crate) fn decode(file: &PlanFile) -> Result<Option<FreePlan>, Usage> {
        #[derive(Deserialize)]
        struct Head {
            format: String,
        }
        let text = file.header();
        let head = serde_json::from_str::<Head>(&text).ok().filter(|head| head.format.starts_with(FORMAT_FAMILY));
        let invalid =
            |why: String| Usage(format!("{} {why}; create a new plan with `trimtab disk free`", file.path.display()));
        match head {
            None => Ok(None),
            Some(head) if head.format != FORMAT => {
                Err(invalid(format!("has the format {:?}, not {FORMAT}", head.format)))
            }
            Some(_) => serde_json::from_str(&text).map(Some).map_err(|e| invalid(format!("is not a valid plan: {e}"))),
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.selection.removals.iter().map(Removal::bytes).fold(0, u64::saturating_add)
    }

    /// Where the segments go, if they are moved.
    pub(super) fn archive(&self) -> Option<PathBuf> {
        self.move_to.as_ref().map(|directory| directory.join(self.id.to_string()))
    }

    pub(super) fn excess(&self, caps: &Caps, now_ms: i64) -> Option<Excess> {
        let (report, resources) = self.as_scan();
        let stop = check_clock_skew(self.settings_ms.unwrap_or(0), 0, now_ms, caps).map(Excess::Stop);
        stop.or_else(|| describe_excess(&report, resources, caps).map(Excess::Limit))
    }

    /// One partition is one action.
    fn as_scan(&self) -> (ScanReport, Resources) {
        let Selection { removals, scanned_topics, scanned_bytes, .. } = &self.selection;
        let begun =
            ScanReport::begun(ScanRef { id: self.id, fence: 0 }, KAFKA.name, &Scope::default(), self.created_ms);
        let proposed = Proposed { acts: removals.len() as u64, ledgers: 0, bytes: self.bytes() };
        let affected = removals.iter().map(|removal| &removal.topic).collect::<BTreeSet<_>>().len() as u64;
        let [affected, scanned] = [affected, *scanned_topics].map(|logs| ResourceCounts { logs, subscribers: 0 });
        let resources = Resources { total: *scanned_topics, by_kind: Some(ResourceShares { affected, scanned }) };
        (ScanReport { topics: *scanned_topics, bytes: *scanned_bytes, proposed, ..begun }, resources)
    }
}
