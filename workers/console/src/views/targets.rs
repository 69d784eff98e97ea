//! The state of each of several targets, and their totals.

use schemars::JsonSchema;
use serde::Serialize;
use trimtab_events::Verdict;
use trimtab_runtime::internal::systems::Profile;
use trimtab_runtime::worker::Failure;
use trimtab_scanner::internal::find_excess;
use uuid::Uuid;

use super::{Attention, PlanView};
use crate::group::Member;
use crate::plan_index::PlanIndex;
use crate::{Console, ConsoleGroup};

/// All targets of the console.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(crate) struct TargetsView {
    /// The targets.
    pub(crate) targets: Vec<TargetView>,
    /// The sums of the known figures.
    pub(crate) total: TargetsTotal,
}

/// The sums over all targets.
#[derive(Debug, Clone, Default, Serialize, JsonSchema)]
pub(crate) struct TargetsTotal {
    /// The actions of the latest plans.
    pub(crate) actions: u64,
    /// The bytes that the latest plans would free, for one replica.
    pub(crate) bytes: i64,
    /// Freed bytes, for one replica.
    pub(crate) freed_bytes: i64,
    /// The targets with a figure that is unknown, incomplete or outdated. The sums are partial unless this is empty.
    pub(crate) partial: Vec<String>,
}

/// The state of a target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum TargetState {
    /// The target is not connected, or the last attempt to read it failed.
    Unknown,
    /// A plan is being created.
    Planning,
    /// The last attempt to read the target succeeded.
    Connected,
}

/// One target.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(crate) struct TargetView {
    /// The target's name. Its pages and its API are below `/targets/NAME`.
    pub(crate) name: String,
    /// `pulsar`, `bookkeeper`, `hedwig` or `jetstream`.
    #[schemars(with = "String")]
    pub(crate) system: &'static Profile,
    /// The target's state.
    pub(crate) state: TargetState,
    /// Why the state is `unknown`.
    pub(crate) cause: Option<String>,
    /// The latest plan, if there is one.
    pub(crate) plan: Option<TargetPlanView>,
    /// The bytes that the actions known to this console freed, for one replica; absent if unknown.
    pub(crate) freed_bytes: Option<i64>,
    /// Conditions that need an operator's attention; absent if unknown.
    pub(crate) attention: Option<Attention>,
}

/// The totals of a target's latest plan.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(crate) struct TargetPlanView {
    /// The plan's ID.
    pub(crate) id: Uuid,
    /// The time from which ages are measured, in milliseconds since the Unix epoch.
    pub(crate) now_ms: i64,
    /// The number of actions.
    pub(crate) actions: u64,
    /// The bytes that the actions would free, for one replica; absent for Hedwig, whose sizes are unknown.
    pub(crate) bytes: Option<i64>,
    /// Whether every resource was read and evaluated.
    pub(crate) complete: bool,
    /// Whether the whole plan exceeds a safety limit.
    pub(crate) exceeds_limit: bool,
    /// The user who approved the plan. Its figures then predate its execution.
    pub(crate) approved_by: Option<String>,
}

impl ConsoleGroup {
    pub(crate) async fn targets(&self) -> TargetsView {
        let targets = futures::future::join_all(self.members.iter().map(|member| view_of(member))).await;
        let mut total = TargetsTotal::default();
        for target in &targets {
            let plan = target.plan.as_ref();
            total.actions += plan.map_or(0, |plan| plan.actions);
            total.bytes = total.bytes.saturating_add(plan.and_then(|plan| plan.bytes).unwrap_or(0));
            total.freed_bytes = total.freed_bytes.saturating_add(target.freed_bytes.unwrap_or(0));
            let has_full_plan = plan.is_some_and(|plan| plan.complete && plan.bytes.is_some());
            if target.state == TargetState::Unknown || !has_full_plan || target.freed_bytes.is_none() {
                total.partial.push(target.name.clone());
            }
        }
        TargetsView { targets, total }
    }
}

async fn view_of(member: &Member) -> TargetView {
    let mut view = TargetView {
        name: member.target.name.clone(),
        system: member.target.system,
        state: TargetState::Unknown,
        cause: None,
        plan: None,
        freed_bytes: None,
        attention: None,
    };
    let joined = member.joined.lock().clone();
    if let Err(e) = async { joined?.console.complete_view(&mut view).await }.await {
        view.cause = Some(e.to_string());
    }
    view
}

impl Console {
    async fn complete_view(&self, view: &mut TargetView) -> Result<(), Failure> {
        view.plan = self.plan_runner.latest().map(|index| self.plan_totals(&index));
        let status = self.status().await?;
        let lacks_outcomes = status.attention.damaged > 0
            || status.feed.is_some_and(|feed| feed.failed.is_some() || feed.missed + feed.unsigned > 0);
        if self.terms.has_sizes() && !lacks_outcomes {
            let (records, target) = (self.audit_index.clone(), view.name.clone());
            view.freed_bytes = Some(self.blocking(move || records.freed_bytes(&target)).await?);
        }
        view.attention = Some(status.attention);
        view.state = match (&status.planning.failed, status.planning.since_ms) {
            (Some(_), _) => TargetState::Unknown,
            (None, Some(_)) => TargetState::Planning,
            (None, None) => TargetState::Connected,
        };
        view.cause = status.planning.failed;
        Ok(())
    }

    fn plan_totals(&self, index: &PlanIndex) -> TargetPlanView {
        let (plan, head) = (PlanView::of(index), &index.head);
        let excess = find_excess(head, &index.notes, head.totals.proposed, self.terms.system(), &self.parts.caps);
        let marks = plan.verdicts.iter().find(|sum| sum.name == Verdict::Mark.name()).map_or(0, |sum| sum.items);
        TargetPlanView {
            id: plan.id,
            now_ms: plan.now_ms,
            actions: plan.total.items.saturating_sub(marks),
            bytes: self.terms.has_sizes().then_some(plan.total.bytes),
            complete: plan.complete && plan.unknown == 0,
            exceeds_limit: excess.is_some(),
            approved_by: self.last_approval.approver_of(plan.id),
        }
    }
}
