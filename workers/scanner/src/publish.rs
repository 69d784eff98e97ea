//! Publishes pages of candidates to the deciders.

use trimtab_events::{Body, Page, event_id};
use trimtab_runtime::worker::Failure;
use trimtab_target_api::Class;

use crate::pages::{Entry, PendingPage, take_if_ready};
use crate::scanner::Scanner;
use crate::shard::ShardScan;

impl Scanner {
    /// Publishes the pages that are full. With `flush`, publishes partly filled pages too.
    pub(crate) async fn publish_pages(&self, scan: &mut ShardScan, flush: bool) -> Result<(), Failure> {
        if let Some(page) = take_if_ready(&mut scan.pages.ledgers, flush) {
            self.publish_page("ledger", page, scan).await?;
        }
        if let Some(page) = take_if_ready(&mut scan.pages.subscribers, flush) {
            self.publish_page("subscriber", page, scan).await?;
        }
        if let Some(page) = take_if_ready(&mut scan.pages.orphans, flush) {
            self.publish_page("orphan", page, scan).await?;
        }
        Ok(())
    }

    async fn publish_page<C>(&self, kind: &str, mut page: PendingPage<C>, scan: &mut ShardScan) -> Result<(), Failure>
    where
        Body: From<Page<C>>,
    {
        if !self.reserve_actions(page.iter().map(|(_, entry)| entry.proposed.acts).sum(), scan).await? {
            page.retain(|(_, entry)| entry.is_approved);
        }
        if page.is_empty() {
            return Ok(());
        }
        let (candidates, entries): (Vec<C>, Vec<Entry>) = page.into_iter().unzip();
        let count = candidates.len() as u64;
        let scan_ref = scan.report.scan;
        // The id includes the scan, so that a later scan's page is not dropped as a duplicate. It also includes the
        // contents, because a second pass over a shard may put its topics on other pages.
        let contents: Vec<&str> = entries.iter().map(|entry| entry.version.as_str()).collect();
        let id = event_id("page", &[&self.parts.target, &scan_ref.id.to_string(), kind, &contents.join("\n")]);
        let with_actions = entries.iter().filter(|entry| entry.proposed.acts > 0);
        scan.published.extend(with_actions.map(|entry| (format!("{kind} {}", entry.version), entry.proposed)));
        let traces = entries.into_iter().map(|entry| entry.trace.parent.unwrap_or_default()).collect();
        let body = Page { scan: scan_ref, shard: scan.shard.clone(), page: scan.page, candidates, traces };
        let event = self.new_event(id, body)?;
        scan.publisher.emit(&event).await?;
        scan.page += 1;
        scan.report.candidates += count;
        self.parts.metrics.candidates.add(count, &[]);
        Ok(())
    }

    /// Reserves a page's actions within `max_acts`, which all shards share. False if they do not fit.
    async fn reserve_actions(&self, acts: u64, scan: &mut ShardScan) -> Result<bool, Failure> {
        if scan.full || acts == 0 {
            return Ok(!scan.full);
        }
        let (index, all) = (scan.index, scan.emitted + acts);
        let admitted = self.scans.advance(scan.report.scan.id, |progress| {
            let admitted = progress.admit(index, all, self.parts.caps.max_acts);
            (admitted, (admitted, progress.actions_excluding(index)))
        });
        let gone = || Failure::new(Class::Gone, format!("scan {} has ended", scan.report.scan.id));
        let (admitted, other_actions) = admitted.await?.ok_or_else(gone)?;
        scan.other_actions = other_actions;
        match admitted {
            true => scan.emitted = all,
            false => scan.full = true,
        }
        Ok(admitted)
    }
}
