//! Turns a page of candidates into signed decisions.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use parking_lot::Mutex;
use tracing::{Span, info_span, warn};
use trimtab_bus::{Published, Role};
use trimtab_events::{Body, Candidate, Event, Invalid, Page, Trace, Verdict};
use trimtab_policy::{Context, Policy, decide_any};
use trimtab_runtime::clock::{Clock, timestamp};
use trimtab_runtime::metrics::Metrics;
use trimtab_runtime::sign::{BatchSigner, SignError, Signer};
use trimtab_runtime::telemetry;
use trimtab_runtime::worker::{Failure, Publisher, Worker, source};
use trimtab_target_api::Class;
use uuid::Uuid;

/// The worker that turns candidates into signed decisions.
pub struct Decider {
    policy: Policy,
    signer: Signer,
    batch_signer: BatchSigner,
    clock: Clock,
    source: String,
    metrics: Arc<Metrics>,
    /// The last scan for which a dropped candidate was logged.
    warned: Mutex<Option<Uuid>>,
}

impl Decider {
    /// Creates a decider that applies `policy` and signs with `signer`.
    pub fn new(policy: Policy, signer: Signer, clock: Clock, instance: &str, metrics: Arc<Metrics>) -> Decider {
        let source = source("decider", instance);
        let (batch_signer, warned) = Default::default();
        Decider { policy, signer, batch_signer, clock, source, metrics, warned }
    }

    /// A scanner sends only candidates that get an action under its own policy. Logs once per scan.
    fn warn_dropped(&self, scan: Uuid, subject: &str) {
        if self.warned.lock().replace(scan) != Some(scan) {
            warn!(
                %scan,
                subject,
                policy = self.policy.hash(),
                "the scanner proposed an action that this decider's rules do not give, so it will not run; \
                 check that both have the same --config and that their clocks agree"
            );
        }
    }

    /// The actions for one candidate. An error stands for a decision that does not fit into an event.
    fn decide_candidate(
        &self,
        context: &Context<'_>,
        candidate: &Candidate,
        verdicts: &mut BTreeMap<Verdict, u64>,
    ) -> Vec<Result<Event, Invalid>> {
        let span = Span::current();
        let mut actions = Vec::new();
        for decision in decide_any(candidate, &self.policy, context) {
            let verdict = decision.verdict;
            *verdicts.entry(verdict).or_default() += 1;
            span.record("trimtab.verdict", verdict.name());
            if verdict.acts() {
                let (now, id) = (timestamp(context.now_ms), decision.id.to_string());
                let trace = telemetry::trace_of(&span);
                actions.push(Event::new(id, &self.source, context.target, now, trace, decision));
            }
        }
        actions
    }

    /// Decides on all candidates of a page and publishes the actions.
    async fn decide_page<C>(
        &self,
        target: &str,
        page: Page<C>,
        kind: fn(Box<C>) -> Candidate,
        publisher: &Publisher,
    ) -> Result<(), Failure> {
        let Page { scan, candidates, traces, .. } = page;
        let context = Context { scan, target, now_ms: self.clock.now_ms() };
        let (mut actions, mut spans, mut verdicts) = (Vec::new(), Vec::new(), BTreeMap::new());
        for (index, candidate) in candidates.into_iter().enumerate() {
            let candidate = kind(Box::new(candidate));
            let span = info_span!(
                "decide",
                otel.name = format!("decide candidate.{}", candidate.kind()),
                trimtab.subject = candidate.subject(),
                trimtab.verdict = tracing::field::Empty,
                trimtab.scan = %scan.id,
            );
            let parent = traces.get(index).filter(|text| !text.is_empty()).cloned();
            telemetry::follow(&span, &Trace { parent, state: None });
            let decided = span.in_scope(|| self.decide_candidate(&context, &candidate, &mut verdicts));
            if decided.is_empty() {
                self.warn_dropped(scan.id, candidate.subject());
            } else {
                actions.extend(decided);
                // Keep the span open until its decisions are published.
                spans.push(span);
            }
        }
        for (verdict, count) in verdicts {
            self.metrics.decisions.add(count, &[verdict.name()]);
        }
        // An oversized decision must not hold back the others, so the page is dead-lettered after they are published.
        let (actions, oversized): (Vec<_>, Vec<_>) = actions.into_iter().partition(Result::is_ok);
        self.sign_and_publish(actions.into_iter().flatten().collect(), publisher).await?;
        match oversized.into_iter().find_map(Result::err) {
            Some(e) => Err(Failure::new(Class::Invalid, format!("{e}; use `plan` and `apply` for this resource"))),
            None => Ok(()),
        }
    }

    async fn sign_and_publish(&self, actions: Vec<Event>, publisher: &Publisher) -> Result<(), Failure> {
        if actions.is_empty() {
            return Ok(());
        }
        let signing_failed = |e: SignError| {
            let class = if e == SignError::Desk { Class::Transient } else { Class::Bug };
            Failure::new(class, e)
        };
        let actions = self.batch_signer.sign(&self.signer, actions).await.map_err(signing_failed)?;
        let emitted = publisher.emit_all(&actions).await?;
        for (event, _) in actions.iter().zip(emitted).filter(|(_, published)| *published == Published::Outstanding) {
            tracing::debug!(
                subject = event.subject,
                "the resource already has a pending action; the decision was not queued"
            );
        }
        Ok(())
    }
}

impl Worker for Decider {
    fn role(&self) -> Role {
        Role::Decider
    }

    fn handle<'a>(
        &'a self,
        event: &'a Event,
        body: Body,
        publisher: &'a Publisher,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        let target = &event.target;
        match body {
            Body::LedgerPage(page) => self.decide_page(target, page, Candidate::Ledger, publisher).boxed(),
            Body::SubscriberPage(page) => self.decide_page(target, page, Candidate::Subscriber, publisher).boxed(),
            Body::OrphanPage(page) => self.decide_page(target, page, Candidate::Orphan, publisher).boxed(),
            _ => async { Err(Failure::new(Class::Invalid, "a decider accepts only pages of candidates")) }.boxed(),
        }
    }
}
