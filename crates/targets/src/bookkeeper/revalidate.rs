//! Revalidates one ledger just before its deletion.
//!
//! The owner's paths come from the ledger's custom metadata instead of a namespace listing, so a listing that misled
//! the scan cannot mislead the revalidation too.

use trimtab_events::{Evidence, OrphanCandidate, OwnedKind};

use super::owner::Ownership;
use super::referrers::{check_migration, namespace_state, read_topic};
use super::scan::{read_allocated_ids, read_layout};
use super::survey::{Survey, decode_owner, shard_of};
use super::topology::Topology;
use crate::stores::tree::{Tree, retry_once};
use trimtab_target_api::Result;
use trimtab_target_api::pulsar::names::{TopicName, encode};

/// Reads a ledger and all metadata of its owner. Returns `None` if the ledger does not exist. Evidence that needs a
/// full scan (the highest referenced ID, missing ledgers, earlier observations) is left unknown.
///
/// # Errors
/// If the ledger cannot be read. Other read failures make the affected evidence unknown.
pub async fn read_candidate_with(
    tree: &dyn Tree,
    root: &str,
    id: i64,
    topology: Topology,
    now_ms: i64,
) -> Result<Option<OrphanCandidate>> {
    let mut survey = Survey::new(root, topology, now_ms)?;
    retry_once(|| tree.sync()).await?;
    let generation = tree.generation();
    let (layout, _) = read_layout(tree, root).await?;
    survey.layout = layout;
    survey.set_allocated(read_allocated_ids(tree, root, layout).await);
    let path = survey.path_of(id);
    let Some((value, stat)) = retry_once(|| tree.get(&path)).await? else { return Ok(None) };
    survey.record_ledgers(&[id])?;
    check_migration(tree, &mut survey).await;
    survey.note_other_cluster(topology.find_other_cluster(tree, root).await);
    if let Some(owned) = decode_owner(&value) {
        read_owner(tree, &owned, &mut survey).await?;
    }
    if tree.generation() != generation {
        // A new session may return older data than the previous one.
        survey.invalidate("a session was lost while the ledger and its owner were read");
    }
    survey.compute_difference()?;
    survey.record_metadata(id, Ok((&value, stat)))?;
    let references = survey.references_to(id)?;
    let mut found = None;
    survey.candidates(&mut |candidate| {
        found = Some(candidate);
        true
    })?;
    Ok(found.map(|mut candidate| {
        if !references.is_empty() {
            candidate.references = Evidence::Present(references);
        }
        candidate.missing = Evidence::not_read();
        candidate.ceiling.highest_named = Evidence::not_read();
        candidate
    }))
}

/// Reads the owning topic, its cursors, its schema and its namespace policies.
async fn read_owner(tree: &dyn Tree, owned: &Ownership, survey: &mut Survey) -> Result<()> {
    let shard = shard_of(&owned.managed_ledger);
    for path in owned.topic_paths() {
        match read_topic(tree, &path).await {
            Ok(Some(topic)) => {
                let (value, stat) = &topic.node;
                survey.record_topic(&shard, &path, value, stat)?;
                for (name, (value, stat)) in &topic.cursors {
                    survey.record_cursor(&shard, &format!("{path}/{name}"), value, stat)?;
                }
            }
            Ok(None) => confirm_absent(tree, &shard, &path, survey).await,
            Err(why) => survey.mark_incomplete(&shard, why),
        }
    }
    let schema = match owned.owner.kind {
        OwnedKind::Schema => owned.nodes.first().map(|(_, path)| path.clone()),
        _ => TopicName::of_managed_ledger(&owned.managed_ledger)
            .map(|name| format!("/schemas/{}/{}", name.namespace, encode(name.base()))),
    };
    if let Some(path) = schema {
        match retry_once(|| tree.get(&path)).await {
            Ok(Some((value, stat))) => survey.record_schema(&shard, &path, &value, &stat)?,
            Ok(None) => confirm_absent(tree, &shard, &path, survey).await,
            Err(e) => survey.mark_incomplete(&shard, e),
        }
    }
    read_namespace(tree, &owned.owner.namespace, survey).await;
    Ok(())
}

/// Confirms with a second kind of request that a node does not exist.
async fn confirm_absent(tree: &dyn Tree, shard: &str, path: &str, survey: &mut Survey) {
    match retry_once(|| tree.stat(path)).await {
        Ok(None) => {}
        Ok(Some(_)) => survey.mark_incomplete(shard, format!("{path} appeared while it was being read")),
        Err(e) => survey.mark_incomplete(shard, e),
    }
}

async fn read_namespace(tree: &dyn Tree, name: &str, survey: &mut Survey) {
    let root = "/admin/policies";
    let path = format!("{root}/{name}");
    match retry_once(|| tree.get(&path)).await {
        Ok(Some((value, _))) => survey.record_namespace(name, namespace_state(&value)),
        Ok(None) => match retry_once(|| tree.stat(root)).await {
            Ok(Some(_)) => {}
            Ok(None) => {
                survey.mark_policies_unknown(format!(
                    "{root} does not exist; the policies may be in a separate configuration store"
                ));
            }
            Err(e) => survey.mark_policies_unknown(e),
        },
        Err(e) => survey.mark_policies_unknown(e),
    }
}
