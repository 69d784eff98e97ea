//! Surveys a live cluster: lists all ledgers, reads all references, then reads the unreferenced ledgers.

use futures::stream::{self, StreamExt};
use trimtab_events::{Evidence, OrphanCandidate, SurveyReport};

use super::ledgers::{self, Layout, allocated_ids, layout_of};
use super::referrers::{self, ExternalRoots};
use super::survey::Survey;
use super::topology::Topology;
use crate::stores::tree::{Tree, retry_once};
use trimtab_target_api::{Class, Result, TargetError};

/// Ledger IDs fetched from the survey per query.
const PAGE: usize = 1000;

/// A finished survey, ready to produce candidates.
pub struct Surveyed {
    pub(super) survey: Survey,
}

impl Surveyed {
    /// Passes each unreferenced ledger to `each` in ID order, until it returns false. Earlier observations are not
    /// filled in.
    ///
    /// # Errors
    /// If the survey's temporary database cannot be read.
    pub fn candidates(mut self, each: &mut dyn FnMut(OrphanCandidate) -> bool) -> Result<SurveyReport> {
        self.survey.candidates(each)?;
        Ok(self.survey.report)
    }
}

/// Surveys a live cluster. `root` is BookKeeper's ledger root, and `now_ms` is the local time.
///
/// # Errors
/// If the ledger root cannot be listed, or the temporary database cannot be written. Other read failures make the
/// affected evidence unknown.
pub async fn survey_with(
    tree: &dyn Tree,
    root: &str,
    others: &ExternalRoots,
    topology: Topology,
    now_ms: i64,
) -> Result<Surveyed> {
    let mut survey = Survey::new(root, topology, now_ms)?;
    retry_once(|| tree.sync()).await?;
    let before = read_layout(tree, root).await?;
    survey.set_allocated(read_allocated_ids(tree, root, before.0).await);
    survey.layout = before.0;
    ledgers::list(tree, root, before.0, &mut survey).await?;
    if read_layout(tree, root).await? != before {
        survey.invalidate_listing(format!("{root}/LAYOUT changed while ledgers were listed"));
    }
    // References are read after the ledgers, so a ledger that is created in between is not in the list.
    retry_once(|| tree.sync()).await?;
    referrers::read_references(tree, others, &mut survey).await?;
    survey.note_other_cluster(topology.find_other_cluster(tree, root).await);
    let joined = tokio::task::spawn_blocking(move || survey.compute_difference().map(|()| survey)).await;
    let mut survey = joined.map_err(|e| TargetError::new(Class::Bug, "sorting BookKeeper metadata", e))??;
    read_unreferenced(tree, &mut survey).await?;
    confirm_missing(tree, &mut survey).await?;
    Ok(Surveyed { survey })
}

/// Returns the ledger layout and the raw value of the `LAYOUT` node.
pub(super) async fn read_layout(tree: &dyn Tree, root: &str) -> Result<(Layout, Option<Vec<u8>>)> {
    let path = format!("{root}/LAYOUT");
    let value = retry_once(|| tree.get(&path)).await?.map(|(value, _)| value);
    let known =
        layout_of(value.as_deref()).map_err(|why| TargetError::new(Class::Invalid, format!("reading {path}"), why))?;
    Ok((known, value))
}

/// Reads how many ledger IDs have been allocated.
pub(super) async fn read_allocated_ids(tree: &dyn Tree, root: &str, layout: Layout) -> Evidence<i64> {
    // The flat layout takes its ids from sequential children of the root.
    let path = if layout.flat { root.to_owned() } else { format!("{root}/idgen") };
    match retry_once(|| tree.stat(&path)).await {
        Ok(Some(stat)) => Evidence::Present(allocated_ids(stat.children_version, stat.children)),
        Ok(None) => Evidence::Unknown(format!("{path} does not exist")),
        Err(e) => Evidence::Unknown(e.to_string()),
    }
}

/// Reads the metadata of each unreferenced ledger.
async fn read_unreferenced(tree: &dyn Tree, survey: &mut Survey) -> Result<()> {
    let mut after = -1;
    loop {
        let page = survey.unreferenced_page(after, PAGE)?;
        let Some(last) = page.last() else { return Ok(()) };
        after = *last;
        let read = |id: i64| {
            let path = survey.path_of(id);
            async move { (id, retry_once(|| tree.get(&path)).await) }
        };
        let reads: Vec<_> = page.into_iter().map(read).collect();
        let mut reads = stream::iter(reads).buffered(tree.window());
        while let Some((id, got)) = reads.next().await {
            match got {
                Ok(Some((value, stat))) => survey.record_metadata(id, Ok((&value, stat)))?,
                // Deleted since it was listed.
                Ok(None) => {}
                Err(e) => survey.record_metadata(id, Err(e))?,
            }
        }
    }
}

/// Checks again for ledgers that are referenced but were not listed.
async fn confirm_missing(tree: &dyn Tree, survey: &mut Survey) -> Result<()> {
    let mut after = -1;
    loop {
        let page = survey.missing_page(after, PAGE)?;
        let Some(last) = page.last() else { return Ok(()) };
        after = *last;
        let check = |id: i64| {
            let path = survey.path_of(id);
            async move { (id, retry_once(|| tree.stat(&path)).await) }
        };
        let checks: Vec<_> = page.into_iter().map(check).collect();
        let mut checks = stream::iter(checks).buffered(tree.window());
        while let Some((id, stat)) = checks.next().await {
            match stat {
                Ok(None) => {}
                Ok(Some(_)) => survey.mark_listing_unreliable(id, &format!("ledger {id} exists but was not listed"))?,
                Err(e) => survey.mark_listing_unreliable(id, &e.to_string())?,
            }
        }
    }
}
