//! Evaluates all topics, to tell why each ledger on a bookie is kept.

use trimtab_events::{Candidate, Decision, DiskCause, LedgerCandidate, ScanRef, Scope};
use trimtab_policy::{Context, Policy, decide, ledger_causes, next_step, not_evaluated};
use trimtab_runtime::worker::Failure;
use trimtab_state::internal::wakes::Wakes;
use trimtab_target_api::ledger_table::LedgerTable;
use trimtab_target_api::{Inventory, Item, Reads, TargetError};
use uuid::Uuid;

use crate::evaluate::ScanPolicy;
use crate::evaluate::loads::{Loads, release, release_and_confirm};

/// Records the topic and the cause of each ledger in `table` that a topic lists. An unreadable namespace becomes a
/// problem in the table, and leaves its ledgers as they were.
///
/// # Errors
/// If the namespaces cannot be listed.
pub async fn record_ledger_causes_with(
    inventory: &dyn Inventory,
    wakes: Wakes,
    policy: &Policy,
    target: &str,
    now_ms: i64,
    table: &mut LedgerTable,
) -> Result<(), Failure> {
    let scope = Scope::default();
    let policy = ScanPolicy::new(policy, inventory, &scope, None)?;
    let context = Context { scan: ScanRef { id: Uuid::nil(), fence: 0 }, target, now_ms };
    let reads =
        |topic: &LedgerCandidate| Reads { subscribers: false, ..policy.reads(topic, context.scan, target, now_ms) };
    let (mut unevaluated, mut example) = (0_u64, None);
    for shard in inventory.shards(&scope).await? {
        let read = async {
            let mut loads = Loads::begin(inventory, &shard, wakes.clone(), &policy.effective, &context).await?;
            let mut items = loads.scan(&shard, &scope, &reads);
            while let Some(item) = items.next().await {
                match item? {
                    Item::Candidate(ref candidate @ Candidate::Ledger(ref topic)) => {
                        let mut decisions = [decide(topic, &policy.effective, &context)];
                        // A plan reports a failed check.
                        let _ = items.during(loads.review(candidate, &mut decisions, &context)).await?;
                        if let Some(cause) = record_topic(topic, &decisions[0], &context, table) {
                            unevaluated += 1;
                            example.get_or_insert(cause);
                        }
                    }
                    Item::Candidate(_) | Item::Surveyed(_) => {}
                    Item::Problem(problem) => table.add_problem(problem),
                }
            }
            Ok::<_, TargetError>(())
        };
        if let Err(e) = read.await {
            table.add_problem(format!("cannot read all topics, so some may be shown as retained: {e}"));
        }
        release(inventory, &wakes).await;
    }
    release_and_confirm(inventory, &wakes).await;
    if let Some(example) = example {
        table.add_warning(format!("topics that were not evaluated: {unevaluated}, such as {example}"));
    }
    Ok(())
}

/// Returns the reason and the next step if the topic leaves a ledger in the table unknown.
fn record_topic(
    topic: &LedgerCandidate,
    decision: &Decision,
    context: &Context<'_>,
    table: &mut LedgerTable,
) -> Option<String> {
    let mut has_unknown = false;
    for (id, cause) in ledger_causes(topic, decision, context.now_ms) {
        // A topic can list a ledger that the listing of all ledgers did not find. That one stays unknown or deleted.
        let Some(row) = table.get_mut(id).filter(|row| row.cause.is_some()) else { continue };
        row.cause = Some(cause);
        has_unknown |= cause == DiskCause::Unknown && !row.deleted;
        table.set_topic(id, &topic.subject);
        if let Some(holder) = decision.holder.as_ref().filter(|_| cause == DiskCause::Held) {
            table.set_holder(id, &holder.cursor);
        }
    }
    let (reason, _) = not_evaluated(&decision.reasons).filter(|_| has_unknown)?;
    let step = next_step(&topic.subject, &decision.reasons).unwrap_or("see `trimtab plan --explain`");
    Some(format!("{}: {}; {step}", topic.subject, reason.says))
}
