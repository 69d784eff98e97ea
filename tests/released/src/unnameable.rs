//! The released functions whose types have no public path. The generator can only name them.

use trimtab_events::{Accounting, Candidate, Decision, Protection};
use trimtab_runtime::worker::Failure;
use trimtab_state::activity::Activity;
use trimtab_state::scans::Scans;

use crate::send;

async fn withdraw_action(activity: &Activity, decision: &Decision, seen: &Candidate) -> Result<(), Failure> {
    let records = send(activity.record_action(decision, seen)).await?;
    send(activity.withdraw_action(records)).await;
    Ok(())
}

async fn all_protections(activity: &Activity) -> Result<Vec<(String, Protection)>, Failure> {
    let stored: Vec<_> = send(activity.all_protections()).await?;
    Ok(stored.into_iter().map(|one| (one.target, one.protection)).collect())
}

async fn summary(scans: &Scans, target: &str, scan: uuid::Uuid) -> Result<Option<(Accounting, Vec<String>)>, Failure> {
    Ok(send(scans.summary(target, scan)).await?.map(|summary| (summary.accounting, summary.problems)))
}

fn cursor_references(value: &[u8]) -> Option<(Option<i64>, Option<i64>, Vec<i64>)> {
    trimtab_targets::pulsar::cursor_references(value)
        .ok()
        .map(|found| (found.positions, found.compacted, found.buckets))
}
