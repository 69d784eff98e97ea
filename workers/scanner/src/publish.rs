//! Collects candidates into pages that fit into an event, and publishes them to the deciders.

use trimtab_events::{
    Body, Candidate, Decision, LedgerCandidate, MAX_EVENT_BYTES, OrphanCandidate, Page, Seen, SubscriberCandidate,
    Trace, Verdict, event_id,
};
use trimtab_policy::{Context, Policy, abridge, annotate, condense};
use trimtab_runtime::worker::Failure;
use trimtab_target_api::Class;

use crate::scanner::Scanner;
use crate::shard::ShardScan;

/// The candidates per page. The format allows 64; 32 keeps a page of topics with many ledgers well below the event size
/// limit.
const PAGE_CANDIDATES: usize = 32;
/// A page is published once its candidates reach this estimated size.
const PAGE_BYTES: usize = 256 * 1024;
/// A candidate above this estimate is measured and gets its own page.
const LARGE_BYTES: usize = 32 * 1024;
/// Leaves room for the envelope and the page's own fields.
const MAX_CANDIDATE_BYTES: usize = MAX_EVENT_BYTES - 8192;

pub(crate) const TOO_LARGE: &str = "no action was sent, because the metadata does not fit into an event; use \
                                    `trimtab plan -o FILE` and `trimtab apply FILE`";

pub(crate) fn needs_own_page(candidate: &Candidate) -> bool {
    candidate.about_bytes() > LARGE_BYTES
}

/// Prepares a candidate for a decider. `None` if it cannot be made to fit into an event.
pub(crate) fn prepare(
    mut candidate: Candidate,
    decisions: &[Decision],
    policy: &Policy,
    context: &Context<'_>,
) -> Option<Candidate> {
    annotate(&mut candidate, policy, context);
    if let Candidate::Subscriber(log) = &mut candidate {
        abridge(log, decisions);
    }
    let fits = |candidate: &Candidate| {
        !needs_own_page(candidate) || serde_json::to_vec(candidate).is_ok_and(|json| json.len() <= MAX_CANDIDATE_BYTES)
    };
    if fits(&candidate) { Some(candidate) } else { condense(candidate, policy, context).filter(fits) }
}

/// The candidates that are not published yet, by kind.
#[derive(Default)]
pub(crate) struct Pages {
    ledgers: PendingPage<LedgerCandidate>,
    subscribers: PendingPage<SubscriberCandidate>,
    orphans: PendingPage<OrphanCandidate>,
}

impl Pages {
    pub(crate) fn push(&mut self, candidate: Candidate, decisions: &[Decision], trace: Trace) {
        let acts =
            decisions.iter().filter(|decision| decision.verdict.acts() && decision.verdict != Verdict::Mark).count()
                as u64;
        let entry = Entry { version: version_of(&candidate), bytes: candidate.about_bytes(), acts, trace };
        match candidate {
            Candidate::Ledger(topic) => self.ledgers.push((*topic, entry)),
            Candidate::Orphan(ledger) => self.orphans.push((*ledger, entry)),
            Candidate::Subscriber(log) => self.subscribers.push((*log, entry)),
        }
    }
}

/// A page that is being filled.
type PendingPage<C> = Vec<(C, Entry)>;

/// What a page needs to know about a candidate of any kind.
struct Entry {
    version: String,
    bytes: usize,
    /// The number of proposed actions, without marks.
    acts: u64,
    trace: Trace,
}

/// A candidate's part of its page's event id.
fn version_of(candidate: &Candidate) -> String {
    let zxid = |seen: Seen| seen.modified_zxid.to_string();
    let zxids = match candidate {
        Candidate::Ledger(topic) => vec![zxid(topic.seen)],
        Candidate::Orphan(ledger) => vec![zxid(ledger.seen)],
        Candidate::Subscriber(log) => log.subscribers.iter().map(|one| zxid(one.seen)).collect(),
    };
    format!("{}@{}", candidate.subject(), zxids.join(","))
}

/// Takes a page that is full or, with `flush`, not empty.
fn take_if_ready<C>(page: &mut PendingPage<C>, flush: bool) -> Option<PendingPage<C>> {
    let bytes: usize = page.iter().map(|(_, entry)| entry.bytes).sum();
    (page.len() >= PAGE_CANDIDATES || bytes >= PAGE_BYTES || (flush && !page.is_empty())).then(|| std::mem::take(page))
}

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

    async fn publish_page<C>(&self, kind: &str, page: PendingPage<C>, scan: &mut ShardScan) -> Result<(), Failure>
    where
        Body: From<Page<C>>,
    {
        let (candidates, entries): (Vec<C>, Vec<Entry>) = page.into_iter().unzip();
        if !self.reserve_actions(entries.iter().map(|entry| entry.acts).sum(), scan).await? {
            return Ok(());
        }
        let count = candidates.len() as u64;
        let scan_ref = scan.report.scan;
        // The id includes the scan, so that a later scan's page is not dropped as a duplicate. It also includes the
        // contents, because a second pass over a shard may put its topics on other pages.
        let contents: Vec<&str> = entries.iter().map(|entry| entry.version.as_str()).collect();
        let id = event_id("page", &[&self.parts.target, &scan_ref.id.to_string(), kind, &contents.join("\n")]);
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
