//! Collects candidates into pages that fit into an event, and publishes them to the deciders.

use tracing::Span;
use trimtab_events::{
    Body, Candidate, Decision, Event, LedgerCandidate, MAX_EVENT_BYTES, OrphanCandidate, Page, SubscriberCandidate,
    Trace, Verdict, event_id,
};
use trimtab_policy::{Context, Policy, abridge, annotate, condense};
use trimtab_runtime::clock::timestamp;
use trimtab_runtime::telemetry;
use trimtab_runtime::worker::{Failure, Publisher};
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
        match candidate {
            Candidate::Ledger(topic) => self.ledgers.push(topic.about_bytes(), *topic, acts, trace),
            Candidate::Orphan(ledger) => self.orphans.push(ledger.about_bytes(), *ledger, acts, trace),
            Candidate::Subscriber(log) => self.subscribers.push(log.about_bytes(), *log, acts, trace),
        }
    }
}

/// A candidate type, with the names that go into a page's event id.
trait Subject {
    const KIND: &'static str;
    fn subject(&self) -> &str;
}

impl Subject for LedgerCandidate {
    const KIND: &'static str = "ledger";
    fn subject(&self) -> &str {
        &self.subject
    }
}

impl Subject for SubscriberCandidate {
    const KIND: &'static str = "subscriber";
    fn subject(&self) -> &str {
        &self.subject
    }
}

impl Subject for OrphanCandidate {
    const KIND: &'static str = "orphan";
    fn subject(&self) -> &str {
        &self.subject
    }
}

/// A page that is being filled.
struct PendingPage<C> {
    candidates: Vec<C>,
    traces: Vec<String>,
    /// The number of actions that the candidates propose, without marks.
    acts: u64,
    bytes: usize,
}

impl<C> Default for PendingPage<C> {
    fn default() -> Self {
        PendingPage { candidates: Vec::new(), traces: Vec::new(), acts: 0, bytes: 0 }
    }
}

impl<C> PendingPage<C> {
    fn push(&mut self, bytes: usize, candidate: C, acts: u64, trace: Trace) {
        self.acts += acts;
        self.bytes += bytes;
        self.candidates.push(candidate);
        self.traces.push(trace.parent.unwrap_or_default());
    }

    fn is_ready(&self, flush: bool) -> bool {
        self.candidates.len() >= PAGE_CANDIDATES || self.bytes >= PAGE_BYTES || (flush && !self.candidates.is_empty())
    }
}

impl Scanner {
    /// Publishes the pages that are full. With `flush`, publishes partly filled pages too.
    pub(crate) async fn publish_pages(
        &self,
        shard: &str,
        pages: &mut Pages,
        scan: &mut ShardScan,
        flush: bool,
        out: &Publisher,
    ) -> Result<(), Failure> {
        if pages.ledgers.is_ready(flush) {
            let version = |topic: &LedgerCandidate| topic.seen.modified_zxid.to_string();
            self.publish_page(shard, std::mem::take(&mut pages.ledgers), &version, scan, out).await?;
        }
        if pages.subscribers.is_ready(flush) {
            let version = |log: &SubscriberCandidate| {
                log.subscribers.iter().map(|s| s.seen.modified_zxid.to_string()).collect::<Vec<_>>().join(",")
            };
            self.publish_page(shard, std::mem::take(&mut pages.subscribers), &version, scan, out).await?;
        }
        if pages.orphans.is_ready(flush) {
            let version = |ledger: &OrphanCandidate| ledger.seen.modified_zxid.to_string();
            self.publish_page(shard, std::mem::take(&mut pages.orphans), &version, scan, out).await?;
        }
        Ok(())
    }

    async fn publish_page<C: Subject>(
        &self,
        shard: &str,
        page: PendingPage<C>,
        version: &(dyn Fn(&C) -> String + Sync),
        scan: &mut ShardScan,
        out: &Publisher,
    ) -> Result<(), Failure>
    where
        Body: From<Page<C>>,
    {
        let PendingPage { candidates, traces, acts, .. } = page;
        if !self.reserve_actions(acts, scan).await? {
            return Ok(());
        }
        let count = candidates.len() as u64;
        let scan_ref = scan.report.scan;
        // The id includes the scan, so that a later scan's page is not dropped as a duplicate. It also includes the
        // contents, because a second pass over a shard may put its topics on other pages.
        let contents: Vec<String> = candidates.iter().map(|c| format!("{}@{}", c.subject(), version(c))).collect();
        let id = event_id("page", &[&self.parts.target, &scan_ref.id.to_string(), C::KIND, &contents.join("\n")]);
        let body = Page { scan: scan_ref, shard: shard.to_owned(), page: scan.page, candidates, traces };
        let trace = telemetry::trace_of(&Span::current());
        let now = timestamp(self.now_ms());
        let event = Event::new(id.to_string(), &self.source, &self.parts.target, now, trace, body)?;
        let _ = out.emit(&event).await?;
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
