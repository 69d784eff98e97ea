//! The conditions on the ZooKeeper transaction that deletes an unreferenced ledger.

use std::sync::Arc;

use trimtab_events::{Candidate, Decision, DeleteOrphan, Verdict};
use trimtab_policy::PolicyConfig;
use trimtab_targets::bookkeeper::{LedgerAct, LedgerInventory, LedgerOptions, Tree};
use trimtab_targets::pulsar::managed_ledger_info;
use trimtab_targets::{Act, Effect, Inventory};
use trimtab_tests::formats::without_first;

use super::fixture::{decide, permit};
use super::recorder::Recorder;
use super::zookeeper::{ZooKeeper, connect};

/// A seeded topic without cursors, so its node can be deleted.
const OWNER: &str = "/managed-ledgers/order/n0000/persistent/t00007";
const EVIDENCE: &str = "record evidence";

/// Builds the decision directly, because the policy would require several scans and a grace period.
fn deletion(candidate: &Candidate) -> Decision {
    let Candidate::Orphan(ledger) = candidate else { panic!("not a ledger: {candidate:?}") };
    let orphan = DeleteOrphan {
        path: ledger.path.clone(),
        owner: ledger.owner().unwrap().clone(),
        ceiling: ledger.ceiling.clone(),
        clock: ledger.clock,
        sightings: Vec::new(),
        collected_within_s: 60,
    };
    let decision = decide(candidate, PolicyConfig::default(), trimtab_tests::now_ms());
    Decision { verdict: Verdict::DeleteOrphan, orphan: Some(orphan), ..decision }
}

fn skip_reason(effect: Effect) -> Option<&'static str> {
    effect.skipped.map(|skipped| skipped.rule)
}

pub(super) async fn deletion_is_conditional(server: &ZooKeeper) {
    let list = server.get(OWNER);
    let subject = format!("ledger/{}", managed_ledger_info(&list).unwrap().ledgers[0].id);
    server.put(OWNER, &without_first(&list, 1));
    let (first, second) = (connect(&server.address).await, connect(&server.address).await);
    let inventory = Arc::new(LedgerInventory::new(first, second, LedgerOptions::default()));
    let (action, calls) = (LedgerAct::new(inventory.clone()), Recorder::default());
    let observe = async || inventory.observe(&subject).await.unwrap().expect("the ledger still exists");
    let delete = async |ledger: Candidate| action.act(&deletion(&ledger), &ledger, &calls, &permit()).await;

    let outdated = observe().await;
    let path = deletion(&outdated).orphan.unwrap().path;
    let metadata = server.get(&path);
    server.put(&path, &metadata);
    assert_eq!(skip_reason(delete(outdated).await.unwrap()), Some("changed"));
    assert!(calls.take().is_empty());

    calls.fail_last(&[EVIDENCE]);
    delete(observe().await).await.unwrap_err();
    assert_eq!(calls.take(), [EVIDENCE]);

    // Each write happens after the action's last read, so only the transaction can detect it.
    let race = async |node: &str, value: &[u8]| {
        let (result, ()) = calls.interleave(delete(observe().await), EVIDENCE, async { server.put(node, value) }).await;
        calls.take();
        skip_reason(result.unwrap())
    };
    assert_eq!(race(&path, &metadata).await, Some("changed"), "the ledger was rewritten");
    assert_eq!(race(OWNER, &list).await, Some("changed"), "the topic was rewritten");
    server.delete(OWNER);
    assert_eq!(race(OWNER, &list).await, Some("changed"), "the topic was recreated");

    server.delete(OWNER);
    assert_eq!(skip_reason(delete(observe().await).await.unwrap()), None);
    assert!(inventory.observe(&subject).await.unwrap().is_none());
    let owner = connect(&server.address).await.stat(OWNER).await.unwrap();
    assert!(owner.is_none(), "the absence check left a node behind");
}
