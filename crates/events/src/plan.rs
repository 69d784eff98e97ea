//! The plan document, which `trimtab plan` writes and `trimtab apply` executes. It has a schema but is not an event.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Accounting, Decision, Holder, Proposed, Reason, Scope, StorageTotals, SurveyReport, Verdict};

/// The version of the plan format. Readers refuse an unknown major version, and accept any minor version.
///
/// Put a new fact into [`PlanNotes::annotations`], or into a [`Reason`] of its item, if a reader can safely ignore it.
/// A fact that restricts actions needs a field of its own, written only where it applies, which older readers refuse.
pub const PLAN_FORMAT: &str = "1.1";

/// The decisions of one dry run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Plan {
    /// The version of the plan format, as `MAJOR.MINOR`.
    pub format_version: String,
    /// The version of trimtab that created the plan.
    pub made_by: String,
    /// The name of the configured target.
    pub target: String,
    /// The cluster's identity: the source that was read, and the transaction that created its managed-ledger root.
    pub cluster: String,
    /// The scope of the scan.
    pub scope: Scope,
    /// The hash of the policy.
    pub policy: String,
    /// The time that ages are measured from, in milliseconds since 1970.
    pub now_ms: i64,
    /// The latest time at which the plan may be applied, in milliseconds since 1970.
    pub expires_ms: i64,
    /// Whether everything in the scope could be read.
    pub complete: bool,
    /// The totals of the plan.
    pub totals: PlanTotals,
    /// Human-readable descriptions of what could not be read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
    /// The survey of all ledgers, if the plan is for unreferenced ledgers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub survey: Option<SurveyReport>,
    /// The items, sorted by subject.
    pub items: Vec<PlanItem>,
}

/// A plan file: the plan and its optional fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Plan")]
pub struct PlanDocument {
    /// The optional fields.
    #[serde(flatten)]
    pub notes: PlanNotes,
    /// The plan.
    #[serde(flatten)]
    pub plan: Plan,
}

/// The optional fields of a plan file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PlanNotes {
    /// Rules, protections, exclusions and scopes that matched nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The number of user topics or subscribers that `max_share` refers to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_resources: Option<u64>,
    /// What `max_share` compares, if that is not the number of actions with `user_resources`.
    #[doc(hidden)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shares: Option<crate::internal::shares::ResourceShares>,
    /// Resources that identify the cluster, if `cluster` alone does not.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fingerprint: Vec<String>,
    /// The protections were read from NATS, so `apply` must read them there too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub nats_store: bool,
    /// The state directory that a saved plan read its protections from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state_dir: Option<String>,
    /// Where the scanned bytes are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accounting: Option<Accounting>,
    /// What applying the plan would free in each kind of storage. Absent for a target without bookies, and in plans of
    /// release 0.1.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<StorageTotals>,
    /// The ledgers that brokers may delete by their own policies while the actions have topics loaded. They count
    /// towards the limits, in addition to the proposed ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub side_effects: Option<Proposed>,
    /// Facts that never affect which actions run, by name. A reader ignores those that it does not know.
    #[serde(default, skip_serializing_if = "serde_json::Map::is_empty")]
    pub annotations: serde_json::Map<String, serde_json::Value>,
}

/// The totals of a plan.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PlanTotals {
    /// The number of scanned topics.
    pub topics: u64,
    /// The size of all scanned closed ledgers in bytes, for one replica.
    pub bytes: u64,
    /// The number of topics, by verdict.
    pub verdicts: std::collections::BTreeMap<String, u64>,
    /// The number of evaluated subscribers, by verdict.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub subscribers: std::collections::BTreeMap<String, u64>,
    /// The number of topics and subscribers that were not evaluated.
    pub unknown: u64,
    /// What applying the plan would do.
    pub proposed: Proposed,
}

/// One item of a plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PlanItem {
    /// The kind of resource: `topic`, `subscriber` or `ledger`.
    pub kind: String,
    /// The canonical name of the resource.
    pub subject: String,
    /// The action, or the kind of reason for taking none.
    pub verdict: Verdict,
    /// The ledgers that the action frees, in order.
    pub ledgers: Vec<i64>,
    /// The size of those ledgers in bytes, for one replica.
    pub bytes: i64,
    /// The cursor that prevents data from being freed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<Holder>,
    /// The reasons for the verdict.
    pub reasons: Vec<Reason>,
    /// The decision that `apply` executes. Present only if the verdict is an action.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub decision: Option<Decision>,
}
