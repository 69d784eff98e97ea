//! Planning: reads, decides, and hands the items over one after the other. Nothing is called; what is kept is the plan itself.

mod backlogs;
mod discards;

use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Seek, Write};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use tracing::warn;
use trimtab_bus::Store;
use trimtab_events::names::group_of;
use trimtab_events::{
    Accounting, Candidate, Decision, LedgerCandidate, PLAN_FORMAT, Plan, PlanDocument, PlanItem, PlanNotes, PlanTotals,
    Proposed, ScanRef, ScanReport, Scope, Verdict,
};
use trimtab_policy::{Context, Coverage, Policy, not_evaluated, protection_of};
use trimtab_target_api::ALL_LEDGERS;
use trimtab_target_api::{Class, Inventory, Reads, TargetError};

pub use backlogs::{Backlog, Backlogs, Idle, Largest};
pub use discards::DISCARDS;

use crate::evaluate::{Evaluator, History, ScanPolicy};
use trimtab_runtime::worker::Failure;
use trimtab_state::activity::{Activity, Watch};
use trimtab_state::caps::Caps;
use trimtab_state::cluster::SHARD_TRIES;
use trimtab_state::scans::over_caps;
use trimtab_state::sightings::Sightings;

/// What a plan is made from.
pub struct Planning<'a> {
    /// What is read.
    pub inventory: &'a dyn Inventory,
    /// What decides.
    pub policy: &'a Policy,
    /// Name of the target.
    pub target: &'a str,
    /// What is looked at.
    pub scope: &'a Scope,
    /// The moment that ages count from, milliseconds since 1970.
    pub now_ms: i64,
    /// Kept topics too, with everything read of them.
    pub explain: bool,
    /// What is remembered of subscribers, and whether what is seen is remembered from now on. Without it nothing is known of their
    /// activity.
    pub watch: Option<(&'a Watch, bool)>,
    /// Where sightings of ledgers that nothing names are remembered, and whether what is seen is remembered from now on. Without it each
    /// of them is seen for the first time.
    pub sightings: Option<(Arc<dyn Store>, bool)>,
}

/// What a plan found, apart from its items.
#[derive(Debug, Clone)]
pub struct Planned {
    /// The counts.
    pub report: ScanReport,
    /// Topics of users among them.
    pub user_topics: u64,
    /// What could not be read.
    pub problems: Vec<String>,
}

/// What plans of one target are made with, again and again.
pub struct Planner {
    /// What is read.
    pub inventory: Arc<dyn Inventory>,
    /// What decides.
    pub policy: Policy,
    /// Name of the target.
    pub target: String,
    /// Name of the cluster that it is a part of.
    pub cluster: String,
    /// It is about ledgers that nothing names.
    pub orphans: bool,
    /// Where it is remembered what was seen of subscribers, or of ledgers that nothing names. Without it nothing is known of either.
    pub store: Option<Arc<dyn Store>>,
    /// What is seen is remembered from now on.
    pub remember: bool,
    /// How long a plan may be applied. Default: 24 h.
    pub valid: Option<Duration>,
}

impl Planner {
    /// Makes a plan, handing over its items. `scan` names it in its decisions.
    ///
    /// # Errors
    /// As [`Planning::run`], and when what is remembered cannot be read.
    pub async fn plan(
        &self,
        scan: ScanRef,
        scope: &Scope,
        now_ms: i64,
        explain: bool,
        each: &mut dyn FnMut(PlanItem),
    ) -> Result<Planned, Failure> {
        Ok(self.plan_with_notes(scan, scope, now_ms, explain, each).await?.0)
    }

    /// [`Planner::plan`], with the optional fields of the plan file and the largest backlogs.
    pub async fn plan_with_notes(
        &self,
        scan: ScanRef,
        scope: &Scope,
        now_ms: i64,
        explain: bool,
        each: &mut dyn FnMut(PlanItem),
    ) -> Result<(Planned, PlanNotes, Backlogs), Failure> {
        let watch = match &self.store {
            Some(store) => Some(Activity::new(store.clone(), &self.cluster).begin().await?),
            None => None,
        };
        let sightings = self.store.clone().map(|store| (store, self.remember && scope.is_all()));
        let planning = Planning {
            inventory: self.inventory.as_ref(),
            policy: &self.policy,
            target: &self.target,
            scope,
            now_ms,
            explain,
            watch: watch.as_ref().map(|watch| (watch, self.remember && scope.whole_namespaces())),
            sightings: sightings.filter(|_| self.orphans),
        };
        Ok(planning.run_with_notes(scan, each).await?)
    }

    /// The plan but for its items. `identity` is the cluster's, read before.
    pub fn head(&self, identity: String, scope: Scope, now_ms: i64, planned: &Planned) -> Plan {
        let report = &planned.report;
        let valid = self.valid.map_or(24 * 3600 * 1000, |d| i64::try_from(d.as_millis()).unwrap_or(i64::MAX));
        Plan {
            format_version: PLAN_FORMAT.to_owned(),
            made_by: format!("trimtab {}", env!("CARGO_PKG_VERSION")),
            target: self.target.clone(),
            cluster: identity,
            scope,
            policy: self.policy.hash().to_owned(),
            now_ms,
            expires_ms: now_ms.saturating_add(valid),
            complete: report.complete,
            totals: PlanTotals {
                topics: report.topics,
                bytes: report.bytes,
                verdicts: report.verdicts.clone(),
                subscribers: report.subscribers.clone(),
                unknown: report.unknown,
                proposed: report.proposed,
            },
            problems: planned.problems.clone(),
            survey: report.survey.clone(),
            items: Vec::new(),
        }
    }
}

/// Why `proposed`, all of a plan or a part of it, must not be carried out before a person has looked, if so.
pub fn stopped(plan: &Plan, proposed: Proposed, scan: ScanRef, caps: &Caps) -> Option<String> {
    exceeded_limit(plan, &PlanNotes::default(), proposed, scan, caps)
}

/// [`stopped`], with the same count of user resources as a scanner if the plan file has it.
pub fn exceeded_limit(
    plan: &Plan,
    notes: &PlanNotes,
    proposed: Proposed,
    scan: ScanRef,
    caps: &Caps,
) -> Option<String> {
    let totals = &plan.totals;
    let report = ScanReport {
        topics: totals.topics,
        bytes: totals.bytes,
        proposed,
        survey: plan.survey.clone(),
        ..ScanReport::begun(scan, &plan.target, &plan.scope, plan.now_ms)
    };
    // Of a system whose logs are no candidates of their own, subscribers are what is acted on.
    let alone = totals.verdicts.is_empty() || plan.cluster.starts_with("jetstream ");
    let parts = if alone { totals.subscribers.values().chain(totals.verdicts.values()).sum() } else { totals.topics };
    over_caps(&report, notes.user_resources.unwrap_or(parts), None, caps)
}

/// Items on disk: a plan of a large cluster does not fit in memory.
pub struct Spool {
    file: BufWriter<File>,
    count: u64,
    failed: Option<std::io::Error>,
}

impl Spool {
    /// In a temporary file.
    ///
    /// # Errors
    /// When none can be made.
    pub fn new() -> Result<Spool, Failure> {
        let folder = std::env::temp_dir();
        let file = tempfile::tempfile_in(&folder).map_err(|e| {
            let place = folder.display();
            let why = format!("making a temporary file for the plan in {place}: {e}; set TMPDIR to a writable folder");
            Failure::new(Class::Transient, why)
        })?;
        Ok(Spool { file: BufWriter::new(file), count: 0, failed: None })
    }

    /// Adds an item. An error is told by whoever reads next.
    pub fn push(&mut self, item: &PlanItem) {
        self.count += 1;
        let written = serde_json::to_writer(&mut self.file, item).map_err(std::io::Error::from);
        if let Err(e) = written.and_then(|()| self.file.write_all(b"\n")) {
            self.failed.get_or_insert(e);
        }
    }

    /// How many there are.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// The items, each a line of JSON.
    ///
    /// # Errors
    /// When one could not be written, or they cannot be read.
    pub fn lines(&mut self) -> std::io::Result<impl Iterator<Item = std::io::Result<String>> + '_> {
        if let Some(e) = self.failed.take() {
            return Err(e);
        }
        self.file.flush().and_then(|()| self.file.rewind())?;
        Ok(BufReader::new(self.file.get_ref()).lines())
    }

    /// Writes the whole plan as one JSON object. `items` is its last field, so they follow the rest one by one.
    ///
    /// # Errors
    /// When it cannot be written, or the items cannot be read.
    pub fn write(&mut self, head: &Plan, out: &mut dyn Write) -> std::io::Result<()> {
        self.write_document(&PlanDocument { notes: PlanNotes::default(), plan: head.clone() }, out)
    }

    /// [`Spool::write`], with the optional fields.
    pub fn write_document(&mut self, head: &PlanDocument, out: &mut dyn Write) -> std::io::Result<()> {
        let text = serde_json::to_string(head)?;
        let open = text.strip_suffix("]}").ok_or_else(|| std::io::Error::other("a plan ends with its items"))?;
        out.write_all(open.as_bytes())?;
        for (index, line) in self.lines()?.enumerate() {
            out.write_all(if index == 0 { b"\n" } else { b",\n" })?;
            out.write_all(line?.as_bytes())?;
        }
        out.write_all(b"\n]}\n").and_then(|()| out.flush())
    }
}

/// How many problems a plan lists.
const MAX_PROBLEMS: usize = 100;

impl Planning<'_> {
    /// Plans, handing over the items shard by shard, by name within a shard (a snapshot: in its own order). `scan` names the plan
    /// in its decisions.
    ///
    /// # Errors
    /// When the target cannot be read at all, or a snapshot is damaged. A live shard that cannot be read is a problem of the plan.
    pub async fn run(&self, scan: ScanRef, each: &mut dyn FnMut(PlanItem)) -> Result<Planned, TargetError> {
        Ok(self.run_with_notes(scan, each).await?.0)
    }

    async fn run_with_notes(
        &self,
        scan: ScanRef,
        each: &mut dyn FnMut(PlanItem),
    ) -> Result<(Planned, PlanNotes, Backlogs), TargetError> {
        let policy = ScanPolicy::new(self.policy, self.inventory, self.scope, self.watch.map(|(watch, _)| watch));
        let policy = policy.map_err(|e| TargetError::new(Class::Invalid, "reading the scope", e))?;
        let (mut coverage, mut accounting) = (Coverage::default(), Accounting::default());
        let mut backlogs = Backlogs::default();
        let report = ScanReport::begun(scan, self.target, self.scope, self.now_ms);
        let mut planned = Planned { report, user_topics: 0, problems: Vec::new() };
        let shards = self.inventory.shards(self.scope).await?;
        // A snapshot is one shard and cannot be sorted in memory, nor can all ledgers; a namespace can.
        let whole = shards.iter().any(|shard| shard.is_empty() || shard == ALL_LEDGERS);
        for shard in shards {
            let (mut items, mut tries) = (Vec::new(), 0);
            let before = planned.clone();
            loop {
                let read = self
                    .shard(&shard, &policy, &mut planned, &mut |item| if whole { each(item) } else { items.push(item) })
                    .await;
                tries += 1;
                match read {
                    Ok((matched, bytes, held)) => {
                        planned.report.shards += 1;
                        coverage.merge(&matched);
                        accounting.merge(&bytes);
                        backlogs.merge(held);
                    }
                    Err(e) if whole => return Err(e),
                    Err(e) => {
                        // Nothing is planned from a broken pass: what it found goes.
                        (planned, _) = (before.clone(), items.clear());
                        if e.class() == Class::Transient && tries < SHARD_TRIES {
                            warn!(shard, error = %e, "reading a namespace failed; reading it again");
                            tokio::time::sleep(Duration::from_secs(tries)).await;
                            continue;
                        }
                        planned.problem(format!("namespace {shard} could not be read: {e}"));
                    }
                }
                break;
            }
            items.sort_by(|a: &PlanItem, b| a.subject.cmp(&b.subject));
            items.into_iter().for_each(&mut *each);
        }
        planned.report.operations = self.inventory.operations();
        coverage.record_filters(&self.inventory.matched_filters(self.scope));
        let mut notes = PlanNotes::default();
        notes.warnings = coverage.warnings(&policy.effective, &planned.report);
        notes.user_resources = Some(planned.user_topics);
        notes.accounting = Some(accounting);
        Ok((planned, notes, backlogs))
    }

    async fn shard(
        &self,
        shard: &str,
        policy: &ScanPolicy,
        planned: &mut Planned,
        each: &mut (dyn FnMut(PlanItem) + '_),
    ) -> Result<(Coverage, Accounting, Backlogs), TargetError> {
        let scan = planned.report.scan;
        let context = Context { scan, target: self.target, now_ms: self.now_ms };
        let reads = |topic: &LedgerCandidate| {
            let wanted = policy.reads(topic, scan, self.target, self.now_ms);
            if self.explain { Reads { subscribers: wanted.subscribers, ..Reads::ALL } } else { wanted }
        };
        let history = self.watch.map(|(watch, record)| History::on_demand(watch, shard, record));
        let sightings =
            self.sightings.clone().map(|(store, record)| Sightings::new(store, self.target, scan.id, record));
        let mut evaluator = Evaluator::new(policy, history, sightings);
        let mut backlogs = Backlogs::default();
        let mut items = self.inventory.scan(shard, self.scope, &reads);
        while let Some(item) = items.next().await {
            let evaluated = evaluator.evaluate(item?, &mut planned.report, &context).await.map_err(remembering)?;
            let Some((candidate, decisions)) = evaluated else { continue };
            if let Candidate::Subscriber(log) = &candidate {
                backlogs.add(log, &decisions, &policy.effective, &context);
            }
            for item in decisions.into_iter().filter_map(|decision| self.item(&candidate, decision)) {
                each(item);
            }
        }
        let summary = evaluator.finish().await.map_err(remembering)?;
        planned.user_topics += summary.user_topics;
        for (part, problem) in summary.problems {
            planned.problem(part.map(|part| format!("{part}: {problem}")).unwrap_or(problem));
        }
        Ok((summary.coverage, summary.accounting, backlogs))
    }

    /// The plan item for a decision, if the plan lists it.
    fn item(&self, candidate: &Candidate, decision: Decision) -> Option<PlanItem> {
        let kind = match candidate {
            Candidate::Ledger(_) => "topic",
            Candidate::Subscriber(log) if decision.subject == log.subject => "log",
            Candidate::Subscriber(_) => "subscriber",
            Candidate::Orphan(_) => "ledger",
        };
        let acts = decision.verdict.acts();
        let notable = matches!(decision.verdict, Verdict::Blocked | Verdict::Report)
            || decision.holder.is_some()
            || not_evaluated(&decision.reasons).is_some()
            || protection_of(decision.verdict, &decision.reasons).is_some();
        (acts || notable || self.explain).then(|| PlanItem {
            kind: kind.to_owned(),
            subject: decision.subject.clone(),
            verdict: decision.verdict,
            ledgers: decision.ledgers.clone(),
            bytes: decision.bytes,
            holder: decision.holder.clone(),
            reasons: decision.reasons.iter().cloned().chain(discards::describe(candidate, &decision)).collect(),
            decision: acts.then_some(decision),
        })
    }
}

/// What groups an item is counted in: a ledger belongs where its owner does.
pub fn group_of_item(item: &PlanItem) -> &str {
    let owner = item.reasons.first().and_then(|reason| reason.inputs.get("owner"));
    match owner {
        None if item.kind == "ledger" => "(no owner)",
        owner => group_of(owner.map_or(item.subject.as_str(), |owner| owner.as_ref())),
    }
}

fn remembering(failure: Failure) -> TargetError {
    TargetError::new(Class::Invalid, "remembering what was seen", failure)
}

impl Planned {
    fn problem(&mut self, says: String) {
        self.report.complete = false;
        if self.problems.len() < MAX_PROBLEMS {
            self.problems.push(says);
        }
    }
}
