//! Collects candidates into pages that fit into an event.

use trimtab_events::internal::load::LoadEffects;
use trimtab_events::{
    Candidate, Decision, LedgerCandidate, MAX_EVENT_BYTES, OrphanCandidate, Proposed, Seen, SubscriberCandidate, Trace,
    Verdict,
};
use trimtab_policy::{Context, Policy, abridge, annotate, condense};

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
    pub(crate) ledgers: PendingPage<LedgerCandidate>,
    pub(crate) subscribers: PendingPage<SubscriberCandidate>,
    pub(crate) orphans: PendingPage<OrphanCandidate>,
}

impl Pages {
    pub(crate) fn push(&mut self, candidate: Candidate, decisions: &[Decision], trace: Trace, is_approved: bool) {
        let actions = decisions.iter().filter(|decision| decision.verdict.acts() && decision.verdict != Verdict::Mark);
        let totals = |action: &Decision| {
            let bytes = action.bytes.max(0).unsigned_abs().saturating_add(LoadEffects::of(&action.reasons).bytes);
            Proposed { acts: 1, ledgers: action.ledgers.len() as u64, bytes }
        };
        let proposed = actions.map(totals).fold(Proposed::default(), Proposed::and);
        let entry =
            Entry { version: version_of(&candidate), bytes: candidate.about_bytes(), proposed, trace, is_approved };
        match candidate {
            Candidate::Ledger(topic) => self.ledgers.push((*topic, entry)),
            Candidate::Orphan(ledger) => self.orphans.push((*ledger, entry)),
            Candidate::Subscriber(log) => self.subscribers.push((*log, entry)),
        }
    }
}

/// A page that is being filled.
pub(crate) type PendingPage<C> = Vec<(C, Entry)>;

/// What a page needs to know about a candidate of any kind.
pub(crate) struct Entry {
    pub(crate) version: String,
    bytes: usize,
    /// With side effects, and without marks.
    pub(crate) proposed: Proposed,
    pub(crate) trace: Trace,
    /// It has an approved action, and is published even beyond `max_acts`.
    pub(crate) is_approved: bool,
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
pub(crate) fn take_if_ready<C>(page: &mut PendingPage<C>, flush: bool) -> Option<PendingPage<C>> {
    let bytes: usize = page.iter().map(|(_, entry)| entry.bytes).sum();
    (page.len() >= PAGE_CANDIDATES || bytes >= PAGE_BYTES || (flush && !page.is_empty())).then(|| std::mem::take(page))
}
