//! The latest plan and its items.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::Serialize;
use trimtab_events::{PlanItem, StorageTotals};
use trimtab_runtime::worker::Failure;
use uuid::Uuid;

use super::PAGE_SIZE;
use crate::Console;
use crate::plan_index::{Filter, Item, Page, PagePosition, PlanIndex, Totals};

/// The totals of a group of plan items.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(crate) struct SumView {
    /// The namespace, verdict or rule that defines the group.
    pub(crate) name: String,
    /// The number of items.
    pub(crate) items: u64,
    /// The number of ledgers that would be deleted.
    pub(crate) ledgers: u64,
    /// Bytes that would be freed, for one replica. 0 for Hedwig, whose sizes are unknown.
    pub(crate) bytes: i64,
    /// Bytes that cursors or consumers retain.
    pub(crate) held_bytes: i64,
}

impl PlanView {
    pub(crate) fn of(index: &PlanIndex) -> PlanView {
        let sums = |sums: &[Totals]| sums.iter().cloned().map(SumView::from).collect();
        let (head, summary) = (&index.head, &index.summary);
        PlanView {
            id: index.scan.id,
            target: head.target.clone(),
            cluster: head.cluster.clone(),
            scope: head.scope.to_string(),
            now_ms: head.now_ms,
            expires_ms: head.expires_ms,
            complete: head.complete,
            problems: head.problems.clone(),
            warnings: index.notes.warnings.clone(),
            topics: head.totals.topics,
            seen_bytes: head.totals.bytes,
            scanned_bytes: index.notes.accounting.as_ref().map_or(head.totals.bytes, |all| all.scanned_bytes),
            storage: index.notes.storage,
            selected_storage: index.selected_storage(),
            unknown: head.totals.unknown,
            total: summary.total.clone().into(),
            namespaces: sums(&summary.namespaces),
            verdicts: sums(&summary.verdicts),
            reasons: sums(&summary.reasons),
        }
    }
}

impl From<Totals> for SumView {
    fn from(sum: Totals) -> SumView {
        SumView { name: sum.name, items: sum.items, ledgers: sum.ledgers, bytes: sum.bytes, held_bytes: sum.held }
    }
}

/// A summary of the latest plan.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(crate) struct PlanView {
    /// The plan's ID, which its decisions carry as their scan ID.
    pub(crate) id: Uuid,
    /// The configured target.
    pub(crate) target: String,
    /// Identity of the cluster.
    pub(crate) cluster: String,
    /// The scope that was scanned.
    pub(crate) scope: String,
    /// The time from which ages are measured, in milliseconds since the Unix epoch.
    pub(crate) now_ms: i64,
    /// The deadline for approval, in milliseconds since the Unix epoch.
    pub(crate) expires_ms: i64,
    /// Whether all metadata in the scope could be read.
    pub(crate) complete: bool,
    /// The first read errors.
    pub(crate) problems: Vec<String>,
    /// Rules, protections, exclusions and scopes that matched nothing.
    pub(crate) warnings: Vec<String>,
    /// The number of topics or streams scanned.
    pub(crate) topics: u64,
    /// The bytes that `max_share` refers to, for one replica: closed ledgers, or user streams.
    pub(crate) seen_bytes: u64,
    /// All scanned bytes, for one replica, as `trimtab plan` prints them. 0 for Hedwig and for unreferenced ledgers.
    pub(crate) scanned_bytes: u64,
    /// What the whole plan would free in each kind of storage; absent for a target without bookies.
    pub(crate) storage: Option<StorageTotals>,
    /// What approval would free, which is `storage` without the excluded items.
    pub(crate) selected_storage: Option<StorageTotals>,
    /// The number of resources that are kept because they could not be evaluated.
    pub(crate) unknown: u64,
    /// The totals of all items that approval would execute.
    pub(crate) total: SumView,
    /// The namespaces with the most reclaimable bytes.
    pub(crate) namespaces: Vec<SumView>,
    /// Totals by verdict.
    pub(crate) verdicts: Vec<SumView>,
    /// Totals of the executable items, by the rule of their first reason.
    pub(crate) reasons: Vec<SumView>,
}

/// A summary of one plan item.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(crate) struct ItemView {
    /// The item's number in the plan.
    pub(crate) id: i64,
    /// The canonical name of the resource.
    pub(crate) subject: String,
    /// The item's group: a Pulsar tenant and namespace, a Hedwig region, or a JetStream account and stream.
    pub(crate) namespace: String,
    /// `topic`, `log`, `subscriber` or `ledger`.
    pub(crate) kind: String,
    /// The verdict, such as `trim` or `blocked`.
    pub(crate) verdict: String,
    /// Whether approving the plan executes this item.
    pub(crate) acts: bool,
    /// The rule of the first reason.
    pub(crate) reason: String,
    /// The message of the first reason.
    pub(crate) says: String,
    /// The number of ledgers that would be deleted.
    pub(crate) ledgers: u64,
    /// Bytes that would be freed, for one replica. 0 for Hedwig, whose sizes are unknown.
    pub(crate) bytes: i64,
    /// Bytes that a cursor or consumer retains.
    pub(crate) held_bytes: i64,
    /// The name of that cursor or consumer; empty if there is none.
    pub(crate) holder: String,
    /// Whether a user excluded the item from the plan.
    pub(crate) left_out: bool,
    /// The excluded resource that this action would affect, if that is why it is left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) left_out_with: Option<String>,
    /// What a broker may remove by itself while the action has the topic loaded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) load_effects: Option<String>,
}

impl From<Item> for ItemView {
    fn from(item: Item) -> ItemView {
        let Item {
            id,
            subject,
            namespace,
            kind,
            verdict,
            acts,
            reason,
            says,
            ledgers,
            bytes,
            held,
            holder,
            left_out,
            ..
        } = item;
        let held_bytes = held;
        ItemView {
            id,
            subject,
            namespace,
            kind,
            verdict,
            acts,
            reason,
            says,
            ledgers,
            bytes,
            held_bytes,
            holder,
            left_out,
            left_out_with: item.left_out_with,
            load_effects: item.load_effects,
        }
    }
}

/// A page of plan items, largest first.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(crate) struct CandidatesView {
    /// The plan's ID.
    pub(crate) plan: Uuid,
    /// The totals of all items that match the filter, ignoring its `text`.
    pub(crate) total: SumView,
    /// The items.
    pub(crate) items: Vec<ItemView>,
    /// The `before` parameter for the previous page.
    pub(crate) previous: Option<String>,
    /// The `after` parameter for the next page.
    pub(crate) next: Option<String>,
}

/// An item of the plan with its evidence.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(crate) struct CandidateView {
    /// The plan's ID.
    pub(crate) plan: Uuid,
    /// The item's summary.
    pub(crate) item: ItemView,
    /// The item as in the plan file, with every rule's inputs and the decision.
    pub(crate) full: PlanItem,
    /// The user who protected the resource, if it is protected.
    pub(crate) protected_by: Option<String>,
}

impl Console {
    pub(crate) async fn candidates(
        &self,
        index: Arc<PlanIndex>,
        filter: Filter,
        part: PagePosition,
    ) -> Result<CandidatesView, Failure> {
        self.blocking(move || {
            let Page { items, before, after } = index.page(&filter, part, PAGE_SIZE)?;
            Ok(CandidatesView {
                plan: index.scan.id,
                total: index.sum(&filter)?.into(),
                items: items.into_iter().map(ItemView::from).collect(),
                previous: before.map(|mark| mark.to_string()),
                next: after.map(|mark| mark.to_string()),
            })
        })
        .await
    }

    pub(crate) async fn candidate(&self, index: Arc<PlanIndex>, id: i64) -> Result<Option<CandidateView>, Failure> {
        let plan = index.scan.id;
        let Some((item, full)) = self.blocking(move || index.item(id)).await? else { return Ok(None) };
        let protected_by = self.protected_by(&item.subject).await?;
        Ok(Some(CandidateView { plan, item: item.into(), full, protected_by }))
    }

    async fn protected_by(&self, subject: &str) -> Result<Option<String>, Failure> {
        let protection = self.parts.activity.protects(subject, self.parts.clock.now_ms()).await?;
        Ok(protection.map(|protection| protection.by))
    }
}
