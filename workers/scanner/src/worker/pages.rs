//! Collects candidates into pages that fit into an event.

use trimtab_events::{
    Candidate, Decision, LedgerCandidate, MAX_EVENT_BYTES, OrphanCandidate, SubscriberCandidate, Trace, Verdict,
};
use trimtab_policy::{Context, Policy, abridge, annotate, condense};

/// Candidates in one page. 64 is the most; 32 keeps a page of topics with many ledgers well below an event's size.
const PAGE: usize = 32;
/// Bytes of candidates in one page.
const PAGE_BYTES: usize = 256 * 1024;
/// A candidate above this estimate is measured and gets its own page.
const LARGE_BYTES: usize = 32 * 1024;
/// Leaves room for the envelope and the page's own fields.
const MAX_CANDIDATE_BYTES: usize = MAX_EVENT_BYTES - 8192;

pub(super) const TOO_LARGE: &str = "no action was sent, because the metadata does not fit into an event; use `trimtab plan -o FILE` and `trimtab apply FILE`";

pub(super) fn needs_own_page(candidate: &Candidate) -> bool {
    candidate.about_bytes() > LARGE_BYTES
}

/// Prepares a candidate for a decider. `None` if it cannot be made to fit into an event.
pub(super) fn prepare(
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

/// Candidates on their way, by kind.
#[derive(Default)]
pub(super) struct Pages {
    pub(super) ledgers: Filling<LedgerCandidate>,
    pub(super) subscribers: Filling<SubscriberCandidate>,
    pub(super) orphans: Filling<OrphanCandidate>,
}

impl Pages {
    pub(super) fn push(&mut self, candidate: Candidate, decisions: &[Decision], trace: Trace) {
        let acts = decisions.iter().filter(|one| one.verdict.acts() && one.verdict != Verdict::Mark).count() as u64;
        match candidate {
            Candidate::Ledger(topic) => self.ledgers.push(topic.about_bytes(), *topic, acts, trace),
            Candidate::Orphan(ledger) => self.orphans.push(ledger.about_bytes(), *ledger, acts, trace),
            Candidate::Subscriber(log) => self.subscribers.push(log.about_bytes(), *log, acts, trace),
        }
    }
}

/// A candidate that has a name.
pub(super) trait Subject {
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

/// A page while it is filled.
pub(super) struct Filling<C> {
    pub(super) candidates: Vec<C>,
    pub(super) traces: Vec<String>,
    /// What they propose.
    pub(super) acts: u64,
    bytes: usize,
}

impl<C> Default for Filling<C> {
    fn default() -> Self {
        Filling { candidates: Vec::new(), traces: Vec::new(), acts: 0, bytes: 0 }
    }
}

impl<C> Filling<C> {
    fn push(&mut self, bytes: usize, candidate: C, acts: u64, trace: Trace) {
        self.acts += acts;
        self.bytes += bytes;
        self.candidates.push(candidate);
        self.traces.push(trace.parent.unwrap_or_default());
    }

    pub(super) fn ready(&self, rest: bool) -> bool {
        self.candidates.len() >= PAGE || self.bytes >= PAGE_BYTES || (rest && !self.candidates.is_empty())
    }
}
