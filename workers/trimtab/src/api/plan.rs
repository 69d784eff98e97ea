//! A plan and its items.

use std::io::{BufWriter, Write};
use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use futures::future::BoxFuture;
use trimtab_events::{Decision, PlanDocument, PlanItem, Reason, STORAGE, StorageTotals};
use trimtab_runtime::internal::systems::Profile;
use trimtab_scanner::internal::caveats::{
    REMOTE_COPIES, describe_side_effects, describe_unmeasured, purges_stream, unmeasured_ledgers,
};
use trimtab_scanner::internal::{Digesting, PlanDigest, read_plan};

use super::{Client, Error, Result, Scope};

/// The proposed actions for one target, and the resources that are blocked, protected or not evaluated. It is held in
/// memory; narrow the [`Scope`] for a very large cluster.
#[derive(Debug, Clone)]
pub struct Plan {
    pub(crate) document: Arc<PlanDocument>,
    /// What messages call the plan.
    pub(super) name: String,
}

impl Client {
    /// Scans the target and applies the rules, as `trimtab plan` does. No action runs.
    ///
    /// # Errors
    /// If the scope is invalid, or the protections or the whole target cannot be read. If only a part cannot be read,
    /// [`Totals::is_complete`] is false.
    pub fn plan(&self, scope: &Scope) -> impl Future<Output = Result<Plan>> + Send + use<> {
        self.create_plan(scope.clone(), false)
    }

    /// [`Client::plan`], which also records its observations, as `plan --remember` does. A subscriber is stale, and a
    /// ledger is an orphan, only after several recorded scans.
    ///
    /// # Errors
    /// Also if the observations cannot be recorded, for example while a plan is applied in the same state directory.
    pub fn plan_and_remember(&self, scope: &Scope) -> impl Future<Output = Result<Plan>> + Send + use<> {
        self.create_plan(scope.clone(), true)
    }

    fn create_plan(&self, scope: Scope, remember: bool) -> BoxFuture<'static, Result<Plan>> {
        self.call(async move |client| {
            let mut items = Vec::new();
            let mut document = client.scan(&scope.0, remember, false, &mut |item| items.push(item)).await?.head;
            document.plan.items = items;
            Ok(Plan::of(document))
        })
    }
}

impl Plan {
    /// Reads a file of [`Plan::save`] or of `trimtab plan -o`.
    ///
    /// # Errors
    /// If the file cannot be read, is damaged, or has a restriction that this release does not know.
    pub fn load(file: impl AsRef<Path>) -> Result<Plan> {
        let document = read_plan(file.as_ref()).map_err(|e| Error(e.into()))?;
        Ok(Plan { document: Arc::new(document), name: file.as_ref().display().to_string() })
    }

    pub(crate) fn of(document: PlanDocument) -> Plan {
        Plan { document: Arc::new(document), name: "the plan".to_owned() }
    }

    /// Writes a file for [`Plan::load`] or `trimtab apply`.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn save(&self, file: impl AsRef<Path>) -> Result<()> {
        write_file(file.as_ref(), &mut |out| Ok(serde_json::to_writer(out, &*self.document)?)).map(drop).map_err(Error)
    }

    /// The name of the target.
    pub fn target(&self) -> &str {
        &self.document.plan.target
    }

    /// The listed resources.
    pub fn items(&self) -> impl Iterator<Item = Item<'_>> {
        self.document.plan.items.iter().map(Item)
    }

    /// What applying the plan would do.
    pub fn totals(&self) -> Totals {
        let plan = &self.document.plan;
        let is_known = unmeasured_ledgers(&self.document.notes) == 0
            && self.items().all(|item| !item.is_action() || item.bytes().is_some());
        Totals {
            actions: plan.totals.proposed.acts,
            bytes: is_known.then_some(plan.totals.proposed.bytes),
            is_complete: plan.complete && plan.totals.unknown == 0,
        }
    }

    /// What to review before [`Client::apply`]: deletions beyond the totals, copies that could not be checked, the parts
    /// that could not be read, and the rules, protections and scopes that matched nothing.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        let PlanDocument { plan, notes } = &*self.document;
        let remote_copies = self.purges_stream().then(|| REMOTE_COPIES.to_owned());
        let losses = [describe_unmeasured(notes), describe_side_effects(notes), remote_copies];
        losses.into_iter().flatten().chain(plan.problems.iter().chain(&notes.warnings).cloned())
    }

    pub(crate) fn decisions(&self) -> impl Iterator<Item = &Decision> {
        self.document.plan.items.iter().filter_map(|item| item.decision.as_ref())
    }

    fn purges_stream(&self) -> bool {
        self.decisions().any(|decision| purges_stream(decision.verdict, &decision.subject))
    }
}

pub(crate) fn write_file(
    file: &Path,
    write: &mut dyn FnMut(&mut dyn Write) -> std::io::Result<()>,
) -> anyhow::Result<PlanDigest> {
    let written = std::fs::File::create(file).map(BufWriter::new).and_then(|mut out| {
        let mut content = Digesting::new(&mut out);
        write(&mut content)?;
        let digest = content.finish();
        out.into_inner()?.sync_all().map(|()| digest)
    });
    written.with_context(|| format!("cannot write the plan {}", file.display()))
}

/// The sum of a plan's actions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Totals {
    actions: u64,
    bytes: Option<u64>,
    is_complete: bool,
}

impl Totals {
    /// The number of actions, without the marks that only start a grace period.
    pub fn actions(&self) -> u64 {
        self.actions
    }

    /// The bytes that they would free, for one replica. `None` if any size is unknown.
    pub fn bytes(&self) -> Option<u64> {
        self.bytes
    }

    /// Whether every resource in the scope was read and evaluated. The others are kept.
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }
}

/// One resource of a plan.
#[derive(Debug, Clone, Copy)]
pub struct Item<'a>(&'a PlanItem);

impl<'a> Item<'a> {
    /// The canonical name of the resource.
    pub fn subject(&self) -> &'a str {
        &self.0.subject
    }

    /// The verdict as in a plan file, such as `trim`, `purge` or `blocked`.
    pub fn verdict(&self) -> &'static str {
        self.0.verdict.name()
    }

    /// Whether [`Client::apply`] executes the item.
    pub fn is_action(&self) -> bool {
        self.0.decision.is_some()
    }

    /// The bytes that the action would free, for one replica. `None` if that is unknown, or if this is no action.
    pub fn bytes(&self) -> Option<u64> {
        known_bytes(&self.0.subject, self.0.bytes, &self.0.reasons).filter(|_| self.is_action())
    }

    /// The code and the message of each reason for the verdict.
    pub fn reasons(&self) -> impl Iterator<Item = (&'a str, &'a str)> + use<'a> {
        self.0.reasons.iter().map(|reason| (&*reason.rule, &*reason.says))
    }
}

pub(super) fn known_bytes(subject: &str, bytes: i64, reasons: &[Reason]) -> Option<u64> {
    let is_known = Profile::of_subject(subject).is_none_or(Profile::has_sizes)
        && StorageTotals::from_reasons(reasons, STORAGE).is_none_or(|totals| totals.logical.complete);
    u64::try_from(bytes).ok().filter(|_| is_known)
}
