//! Makes a plan: reads the target, decides, and returns the items one by one. It needs no bus and executes nothing.

mod backlogs;
mod bookies;
mod causes;
pub(crate) mod digest;
pub(crate) mod limits;
mod packed;
mod planner;
pub(crate) mod reader;
mod spool;
mod storage;

use std::sync::Arc;
use std::time::Duration;

use tracing::warn;
use trimtab_bus::Store;
use trimtab_events::internal::bookies::{BOOKIES, WaitingActions};
use trimtab_events::internal::byte_causes::{BYTE_CAUSES, ByteCauses};
use trimtab_events::names::group_of;
use trimtab_events::{
    Accounting, Candidate, Decision, LedgerCandidate, PlanItem, PlanNotes, ScanRef, ScanReport, Scope, StorageTotals,
    Verdict,
};
use trimtab_policy::internal::describe_discards;
use trimtab_policy::internal::load::advice::UNSECURED;
use trimtab_policy::internal::load::is_held;
#[doc(inline)]
pub use trimtab_policy::internal::{Backlog, DISCARDS, Idle};
use trimtab_policy::{Context, Coverage, Policy, not_evaluated, protection_of};
use trimtab_state::activity::ScanHistory;
use trimtab_state::cluster::SHARD_TRIES;
use trimtab_state::internal::wakes::Wakes;
use trimtab_state::sightings::Sightings;
use trimtab_target_api::{ALL_LEDGERS, Class, Inventory, Reads, TargetError};

pub use self::backlogs::{Backlogs, Largest};
use self::bookies::{BookieCheck, loads_topic};
use self::causes::KeptParts;
pub use self::limits::{exceeded_limit, stopped};
pub use self::planner::Planner;
pub use self::spool::Spool;
use self::storage::StorageCounter;
#[allow(deprecated, reason = "released name")]
pub use crate::compat::Planned;
use crate::evaluate::loads::{Loads, release, release_and_confirm};
use crate::evaluate::{Evaluator, History, PassError, ScanPolicy, Summary};

/// The inputs of one plan.
pub struct Planning<'a> {
    /// Reads the target's metadata.
    pub inventory: &'a dyn Inventory,
    /// The rules.
    pub policy: &'a Policy,
    /// Name of the target.
    pub target: &'a str,
    /// The resources to read.
    pub scope: &'a Scope,
    /// The time that ages are measured from, in milliseconds since 1970.
    pub now_ms: i64,
    /// Also lists topics that are kept, and reads all of their metadata.
    pub explain: bool,
    /// The subscriber history, and whether to add this plan's observations to it. Without it, earlier activity is
    /// unknown.
    pub watch: Option<(&'a ScanHistory, bool)>,
    /// The store with the observations of unreferenced ledgers, and whether to add this plan's observations to it.
    /// Without it, each such ledger counts as seen for the first time.
    pub sightings: Option<(Arc<dyn Store>, bool)>,
}

/// The results of a plan, without its items.
#[derive(Debug, Clone)]
pub struct PlanSummary {
    /// The totals.
    pub report: ScanReport,
    /// The number of user topics or subscribers, which `max_share` refers to.
    pub user_topics: u64,
    /// The parts that could not be read, with the causes.
    pub problems: Vec<String>,
}

/// The most problems that a plan lists.
const MAX_PROBLEMS: usize = 100;

impl Planning<'_> {
    /// Makes the plan and passes the items to `each`: shard by shard and sorted by name, or in a snapshot's own order.
    /// `scan` identifies the plan in its decisions.
    ///
    /// # Errors
    /// When the target cannot be read at all, or a snapshot is damaged. An unreadable shard of a live target is listed
    /// in [`PlanSummary::problems`] instead.
    pub async fn run(&self, scan: ScanRef, each: &mut dyn FnMut(PlanItem)) -> Result<PlanSummary, TargetError> {
        Ok(self.run_with_notes(scan, each).await?.0)
    }

    async fn run_with_notes(
        &self,
        scan: ScanRef,
        each: &mut dyn FnMut(PlanItem),
    ) -> Result<(PlanSummary, PlanNotes, Backlogs), TargetError> {
        let policy = ScanPolicy::new(self.policy, self.inventory, self.scope, self.watch.map(|(history, _)| history));
        let policy = policy.map_err(|e| TargetError::new(Class::Invalid, "reading the scope", e))?;
        let (mut coverage, mut accounting) = (Coverage::default(), Accounting::default());
        let (mut backlogs, mut storage) = (Backlogs::default(), StorageTotals::default());
        let report = ScanReport::begun(scan, self.target, self.scope, self.now_ms);
        let mut planned = PlanSummary { report, user_topics: 0, problems: Vec::new() };
        let shards = self.inventory.shards(self.scope).await?;
        // A namespace can be sorted in memory. A snapshot, or the list of all ledgers, is one shard that is too large.
        let unsorted = shards.iter().any(|shard| shard.is_empty() || shard == ALL_LEDGERS);
        let (wakes, mut notes) = (Wakes::of_scan(self.watch.map(|(history, _)| history)), PlanNotes::default());
        let (bookies, mut waiting) = (BookieCheck::default(), None);
        let mut causes = ByteCauses::default();
        for shard in shards {
            let (mut items, mut tries) = (Vec::new(), 0);
            let before = planned.clone();
            loop {
                let read = self
                    .plan_shard(&shard, &wakes, &bookies, &policy, &mut planned, &mut |item| {
                        if unsorted { each(item) } else { items.push(item) }
                    })
                    .await;
                release(self.inventory, &wakes).await;
                tries += 1;
                match read {
                    Ok((summary, held, freed, kept)) => {
                        planned.report.shards += 1;
                        notes.shares.get_or_insert_default().merge(summary.shares);
                        coverage.merge(&summary.coverage);
                        accounting.merge(&summary.accounting);
                        notes.warnings.extend(summary.warnings);
                        if summary.side_effects.ledgers > 0 {
                            notes.side_effects = Some(notes.side_effects.unwrap_or_default().and(summary.side_effects));
                        }
                        summary.waiting.iter().for_each(|more| more.add_to(&mut waiting));
                        backlogs.merge(held);
                        storage.merge(&freed);
                        kept.0.into_iter().for_each(|(code, more)| causes.add(code, more));
                    }
                    Err(e) if unsorted => return Err(e),
                    Err(e) => {
                        // Discard everything that the failed pass found.
                        (planned, _) = (before.clone(), items.clear());
                        if e.class() == Class::Transient && tries < SHARD_TRIES {
                            warn!(shard, error = %e, "cannot read a namespace; retrying");
                            tokio::time::sleep(Duration::from_secs(tries)).await;
                            continue;
                        }
                        planned.add_problem(format!("namespace {shard} could not be read: {e}"));
                    }
                }
                break;
            }
            items.sort_by(|a: &PlanItem, b| a.subject.cmp(&b.subject));
            items.into_iter().for_each(&mut *each);
        }
        release_and_confirm(self.inventory, &wakes).await;
        planned.report.operations = self.inventory.operations();
        coverage.record_filters(&self.inventory.matched_filters(self.scope));
        notes.warnings.extend(coverage.warnings(&policy.effective, &planned.report));
        notes.user_resources = Some(planned.user_topics);
        // Earlier releases refuse a plan with this field.
        let (acts, is_survey) = (planned.report.proposed.acts, planned.report.survey.is_some());
        notes.shares.take_if(|shares| acts == 0 || is_survey || shares.is_ratio_of(acts, planned.user_topics));
        notes.annotations.extend(waiting.map(|waiting| (BOOKIES.to_owned(), serde_json::json!(waiting))));
        if !causes.0.is_empty() {
            notes.annotations.insert(BYTE_CAUSES.to_owned(), serde_json::json!(causes));
        }
        notes.accounting = Some(accounting);
        notes.storage = self.inventory.has_bookies().then_some(storage);
        Ok((planned, notes, backlogs))
    }

    async fn plan_shard(
        &self,
        shard: &str,
        wakes: &Wakes,
        bookies: &BookieCheck,
        policy: &ScanPolicy,
        planned: &mut PlanSummary,
        each: &mut (dyn FnMut(PlanItem) + '_),
    ) -> Result<(Summary, Backlogs, StorageTotals, ByteCauses), TargetError> {
        let scan = planned.report.scan;
        let context = Context { scan, target: self.target, now_ms: self.now_ms };
        let reads = |topic: &LedgerCandidate| {
            let mut wanted = policy.reads(topic, scan, self.target, self.now_ms);
            // What secures a hold depends on the cursors.
            wanted.cursors |= topic.cursors.is_not_read() && is_held(topic, &policy.effective, &context);
            if self.explain { Reads { subscribers: wanted.subscribers, ..Reads::ALL } } else { wanted }
        };
        let history = self.watch.map(|(history, record)| History::on_demand(history, shard, self.scope, record));
        let sightings =
            self.sightings.clone().map(|(store, record)| Sightings::new(store, self.target, scan.id, record));
        let loads = Loads::begin(self.inventory, shard, wakes.clone(), &policy.effective, &context).await?;
        let mut items = loads.scan(shard, self.scope, &reads).measured_by(loads.measurer(&context));
        let mut evaluator = Evaluator::new(self.inventory, policy, loads.checking_holds(), history, sightings);
        let (mut backlogs, mut causes, mut waiting) = (Backlogs::default(), ByteCauses::default(), None);
        let mut storage = StorageCounter {
            inventory: self.inventory,
            policy: &policy.effective,
            context: &context,
            total: StorageTotals::default(),
        };
        while let Some(item) = items.next().await {
            let evaluated = evaluator.evaluate(item?, &mut items, &mut planned.report, &context).await;
            let Some((candidate, decisions)) = evaluated? else { continue };
            if let Candidate::Subscriber(log) = &candidate {
                backlogs.add(log, &decisions, &policy.effective, &context);
            }
            let kept = KeptParts::find(self.inventory, &candidate, &decisions, &policy.effective, &context).await;
            kept.iter().for_each(|kept| kept.add_to(&mut causes));
            let mut explanation = kept.filter(|_| self.explain).map(KeptParts::into_item);
            let mut shortage = None;
            if decisions.iter().any(loads_topic) {
                shortage = items.during(bookies.find_shortage(self.inventory, &candidate)).await;
            }
            for decision in decisions {
                let shortage = shortage.filter(|_| loads_topic(&decision));
                let figures = storage.add(&candidate, &decision);
                let Some(mut item) = self.build_item(&candidate, decision) else { continue };
                if let Some(shortage) = shortage {
                    WaitingActions { actions: 1, shortage }.add_to(&mut waiting);
                    item.reasons.push(shortage.to_reason());
                }
                item.reasons.extend(figures);
                if let Some(stream) = explanation.take_if(|stream| stream.subject == item.subject) {
                    item.reasons.extend(stream.reasons);
                }
                each(item);
            }
            explanation.into_iter().for_each(&mut *each);
        }
        let mut summary = evaluator.finish().await.map_err(PassError::Own)?;
        planned.user_topics += summary.user_topics;
        for (part, problem) in std::mem::take(&mut summary.problems) {
            planned.add_problem(part.map(|part| format!("{part}: {problem}")).unwrap_or(problem));
        }
        Ok((Summary { waiting, ..summary }, backlogs, storage.total, causes))
    }

    /// The plan item for a decision, if the plan lists it.
    fn build_item(&self, candidate: &Candidate, decision: Decision) -> Option<PlanItem> {
        let kind = match candidate {
            Candidate::Ledger(_) => "topic",
            Candidate::Subscriber(log) if decision.subject == log.subject => "log",
            Candidate::Subscriber(_) => "subscriber",
            Candidate::Orphan(_) => "ledger",
        };
        let acts = decision.verdict.acts();
        let notable = matches!(decision.verdict, Verdict::Blocked | Verdict::Report)
            || decision.holder.is_some()
            || decision.reasons.iter().any(|reason| reason.rule == UNSECURED)
            || not_evaluated(&decision.reasons).is_some()
            || protection_of(decision.verdict, &decision.reasons).is_some();
        (acts || notable || self.explain).then(|| PlanItem {
            kind: kind.to_owned(),
            subject: decision.subject.clone(),
            verdict: decision.verdict,
            ledgers: decision.ledgers.clone(),
            bytes: decision.bytes,
            holder: decision.holder.clone(),
            reasons: decision.reasons.iter().cloned().chain(describe_discards(candidate, &decision)).collect(),
            decision: acts.then_some(decision),
        })
    }
}

/// The group that an item is counted in. A ledger belongs to its owner's group.
pub fn group_of_item(item: &PlanItem) -> &str {
    let owner = item.reasons.first().and_then(|reason| reason.inputs.get("owner"));
    match owner {
        None if item.kind == "ledger" => "(no owner)",
        owner => group_of(owner.map_or(item.subject.as_str(), |owner| owner.as_ref())),
    }
}

/// A plan has no bus, and has checked its scope, so its own errors are from the history.
impl From<PassError> for TargetError {
    fn from(error: PassError) -> TargetError {
        match error {
            PassError::Target(error) => error,
            PassError::Own(failure) => TargetError::new(Class::Invalid, "updating the scan history", failure),
        }
    }
}

impl PlanSummary {
    fn add_problem(&mut self, message: String) {
        self.report.complete = false;
        // `apply` must find a stop, however many problems precede it.
        let is_stop = |problem: &String| trimtab_events::internal::v1::ScanStop::parse(problem).is_some();
        if self.problems.len() < MAX_PROBLEMS || (is_stop(&message) && !self.problems.iter().any(is_stop)) {
            self.problems.push(message);
        }
    }
}
