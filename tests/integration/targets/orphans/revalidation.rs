//! The revalidation before a deletion, which reads the paths in the ledger's custom metadata. It finds every reference
//! to the ledger, and no fault at any call turns a referenced ledger into an orphan.

use trimtab_events::{
    Ceiling, Decision, DeleteOrphan, Evidence, OrphanCandidate, Sighting, TargetClock, Verdict, ledger_subject,
};
use trimtab_policy::{check_orphan, decide_orphan, reinstate_orphan};
use trimtab_targets::TargetError;
use trimtab_targets::bookkeeper::{Topology, Tree, read_candidate_with};
use trimtab_targets::pulsar::managed_ledger_info;
use uuid::Uuid;

use super::fake::{FakeTree, Fault, NOW_MS, Nodes, context, policy, rules, scan_live};
use super::world::{DAY_MS, World};

pub(super) fn observe_ledger(tree: &FakeTree, id: i64) -> Result<Option<OrphanCandidate>, TargetError> {
    observe_ledger_with(tree, id, Topology::EXCLUSIVE)
}

pub(super) fn observe_ledger_with(
    tree: &FakeTree,
    id: i64,
    topology: Topology,
) -> Result<Option<OrphanCandidate>, TargetError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(read_candidate_with(tree, "/ledgers", id, topology, NOW_MS))
}

/// The executor's decision after a revalidation, given that 2 scans found the ledger unreferenced and unchanged.
pub(super) fn decide_after_revalidation(mut ledger: OrphanCandidate) -> Decision {
    let Some(owner) = ledger.owner().cloned() else { return decide_orphan(&ledger, policy(), &context()) };
    let earlier = Sighting { scan: Uuid::from_u128(1), at_ms: NOW_MS - 2 * DAY_MS, seen: ledger.seen };
    let mut decision = decide_orphan(&ledger, policy(), &context());
    decision.orphan = Some(DeleteOrphan {
        path: ledger.path.clone(),
        owner,
        ceiling: Ceiling { handed_out: Evidence::Present(1_000_000), highest_named: Evidence::Present(999_999) },
        clock: TargetClock { newest_ms: NOW_MS, written_after_ms: 0 },
        sightings: vec![earlier],
        collected_within_s: 900,
    });
    reinstate_orphan(&mut ledger, &decision);
    let again = decide_orphan(&ledger, policy(), &context());
    assert_eq!(again.subject, ledger_subject(ledger.ledger));
    if again.verdict == Verdict::DeleteOrphan {
        check_orphan(&again, &ledger, &rules(), NOW_MS).unwrap();
    }
    again
}

/// A referenced ledger of each kind.
fn referenced_ledgers(nodes: &Nodes) -> Vec<i64> {
    let report = scan_live(&FakeTree::new(nodes)).unwrap().report;
    let mut ids: Vec<i64> = report.comparison.named.values().map(|kept| kept.examples[0]).collect();
    assert_eq!(ids.len(), 4);
    let list = &nodes.0["/managed-ledgers/acme/week/persistent/exact"].value;
    ids.extend(managed_ledger_info(list).unwrap().ledgers.iter().map(|info| info.id));
    ids
}

#[test]
fn revalidation_agrees_with_the_scan() {
    let nodes = Nodes::captured();
    let tree = FakeTree::new(&nodes);
    let scanned = scan_live(&tree).unwrap();
    for (id, decision) in &scanned.decisions {
        let revalidated = decide_after_revalidation(observe_ledger(&tree, *id).unwrap().unwrap());
        // Only a scan knows the highest referenced id, and these ledgers are above it.
        if decision.reasons[0].rule != "ceiling" {
            assert_eq!(
                (revalidated.verdict, &revalidated.reasons[0].rule),
                (decision.verdict, &decision.reasons[0].rule),
                "{id}"
            );
        }
    }
    for id in referenced_ledgers(&nodes) {
        let decision = decide_after_revalidation(observe_ledger(&tree, id).unwrap().unwrap());
        assert_eq!((decision.verdict, decision.reasons[0].rule.as_ref()), (Verdict::Keep, "referenced"), "{id}");
    }
    assert_eq!(observe_ledger(&tree, 99_999).unwrap(), None);
}

#[test]
fn revalidation_alone_does_not_allow_a_deletion() {
    let mut world = World::new();
    world.topic("t/n/persistent/x", &[12, 13]);
    for id in [11, 12, 13] {
        world.ledger(id, "t/n/persistent/x");
    }
    let ledger = observe_ledger(&world.tree(), 11).unwrap().unwrap();
    assert_eq!(decide_orphan(&ledger, policy(), &context()).verdict, Verdict::Skip);
    assert_eq!(decide_after_revalidation(ledger.clone()).verdict, Verdict::DeleteOrphan);
    // The topic has started to reference the ledger since the scan.
    world.topic("t/n/persistent/x", &[11, 12, 13]);
    assert_eq!(
        decide_after_revalidation(observe_ledger(&world.tree(), 11).unwrap().unwrap()).reasons[0].rule,
        "referenced"
    );
}

#[test]
fn no_fault_in_a_revalidation_creates_an_orphan() {
    let nodes = Nodes::captured();
    let (shared, mut tried) = (nodes.shared(), 0);
    for id in referenced_ledgers(&nodes) {
        let clean = FakeTree::of(shared.clone());
        observe_ledger(&clean, id).unwrap();
        for at in 0..clean.operations() {
            for fault in Fault::ALL {
                let tree = FakeTree::with_fault(shared.clone(), at, fault);
                if let Ok(Some(ledger)) = observe_ledger(&tree, id) {
                    let decision = decide_after_revalidation(ledger);
                    let log = tree.log.lock().unwrap();
                    let call = &log[usize::try_from(at).unwrap()];
                    assert_ne!(decision.verdict, Verdict::DeleteOrphan, "{fault:?} at {call} of ledger {id}");
                }
                tried += 1;
            }
        }
    }
    println!("{tried} revalidations with a fault");
}
