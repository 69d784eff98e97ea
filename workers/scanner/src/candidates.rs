//! Reads the resources of a shard and selects the candidates that need an action.

use opentelemetry::trace::TraceContextExt;
use tracing::{Span, info, info_span, warn};
use tracing_opentelemetry::OpenTelemetrySpanExt;
use trimtab_events::{
    Announced, Candidate, Decision, Event, LedgerCandidate, Notice, ScanReport, Trace, Verdict, event_id,
};
use trimtab_policy::rules::exclude::UNKNOWN;
use trimtab_policy::{Context, mutant};
use trimtab_runtime::clock::timestamp;
use trimtab_runtime::telemetry;
use trimtab_runtime::worker::{Failure, Publisher};
use trimtab_state::activity::ClearedMark;
use trimtab_state::internal::wakes::Wakes;
use trimtab_state::sightings::Sightings;
use trimtab_target_api::{Reads, TargetError};

use crate::due::horizon_ms;
use crate::evaluate::loads::Loads;
use crate::evaluate::{Evaluator, History, ScanPolicy};
use crate::publish::{Pages, TOO_LARGE, needs_own_page, prepare};
use crate::scanner::Scanner;
use crate::shard::ShardScan;

impl Scanner {
    /// Makes one pass over a shard and publishes its candidates. The inner error is from reading the target; the outer
    /// one is from the store, the bus or the scope.
    pub(crate) async fn publish_candidates(
        &self,
        shard: &str,
        scan: &mut ShardScan,
        out: &Publisher,
    ) -> Result<Result<(), TargetError>, Failure> {
        let parts = &self.parts;
        let scope = scan.report.scope.clone();
        // Scans that follow changes skip subscribers: staleness is determined across full scans.
        let follows = scan.trigger.follows();
        let (watch, scan_ref) = (scan.watch.clone(), scan.report.scan);
        let policy = ScanPolicy::new(&parts.policy, parts.inventory.as_ref(), &scope, Some(&watch))?;
        let reads = |topic: &LedgerCandidate| {
            let reads = policy.reads(topic, scan_ref, &parts.target, parts.clock.now_ms());
            Reads { subscribers: reads.subscribers && !follows, ..reads }
        };
        scan.due = match parts.follow {
            Some(every) => {
                let until_ms = horizon_ms(self.now_ms(), every);
                self.due.begin(shard, scan.report.scan.id, &scope, follows, until_ms).await?
            }
            None => None,
        };
        scan.page = 0;
        let mut pages = Pages::default();
        let history = History::leased(&watch, shard, &scope, !follows, scan.fence).await?;
        // A pass over some ledgers cannot tell whether the others are referenced by now.
        let sightings = Sightings::new(parts.store.clone(), &parts.target, scan.report.scan.id, scope.is_all());
        let context = Context { scan: scan_ref, target: &parts.target, now_ms: self.now_ms() };
        let (inventory, wakes) = (parts.inventory.as_ref(), Wakes::of_scan(Some(&watch)));
        let loads = match Loads::begin(inventory, shard, wakes, &policy.effective, &context).await {
            Ok(loads) => loads,
            Err(e) => return Ok(Err(e)),
        };
        let mut items = loads.scan(shard, &scope, &reads);
        let mut evaluator = Evaluator::new(inventory, &policy, loads, Some(history), Some(sightings));
        while let Some(item) = items.next().await {
            // A snapshot's items are always ready, and the lease is renewed only when this loop yields.
            tokio::task::coop::consume_budget().await;
            let item = match item {
                Ok(item) => item,
                Err(_) if mutant!(IgnoreShardError) => break,
                Err(e) => return Ok(Err(e)),
            };
            let ScanReport { topics, unknown, proposed, .. } = scan.report;
            let context = Context { scan: scan_ref, target: &parts.target, now_ms: self.now_ms() };
            let (candidate, decisions) = match evaluator.evaluate(item, &mut items, &mut scan.report, &context).await? {
                Ok(Some(evaluated)) => evaluated,
                Ok(None) => continue,
                Err(e) => return Ok(Err(e)),
            };
            let (mut repeated, mut own_page) = (false, false);
            match (&candidate, decisions.as_slice()) {
                (Candidate::Ledger(topic), [decision]) => {
                    repeated = scan
                        .due
                        .as_mut()
                        .is_some_and(|due| due.record_topic(topic, decision, &policy.effective, &context));
                    if let Some(reason) = decision.reasons.iter().find(|reason| reason.rule == UNKNOWN) {
                        warn!(
                            subject = topic.subject,
                            why = reason.says,
                            "keeping a topic because some of its metadata is unknown"
                        );
                    }
                }
                (Candidate::Subscriber(log), _) => {
                    if let Some(watch) = evaluator.history.as_mut().and_then(History::current) {
                        let marked = log
                            .subscribers
                            .iter()
                            .zip(&decisions)
                            .filter(|(_, decision)| decision.verdict == Verdict::Mark);
                        marked.for_each(|(subscriber, _)| watch.set_marked(log, &subscriber.name));
                    }
                }
                _ => {}
            }
            // Past `max_acts`, candidates are only counted, to keep queues bounded. The next scan finds them again.
            if repeated {
                scan.report.proposed = proposed;
            } else if let Some(action) =
                decisions.iter().find(|decision| decision.verdict.acts()).filter(|_| scan.has_capacity(&parts.caps))
            {
                let trace = start_candidate_trace(candidate.subject(), candidate.kind(), scan, action);
                if let Some(candidate) = prepare(candidate, &decisions, &policy.effective, &context) {
                    own_page = needs_own_page(&candidate);
                    self.publish_pages(shard, &mut pages, scan, own_page, out).await?;
                    pages.push(candidate, &decisions, trace);
                } else {
                    warn!(subject = action.subject, "{TOO_LARGE}");
                    (scan.report.proposed, scan.report.complete) = (proposed, false);
                    scan.report.failed_shards.insert(action.subject.clone(), TOO_LARGE.to_owned());
                }
            }
            self.parts.metrics.topics.add(scan.report.topics.saturating_sub(topics), &[]);
            self.parts.metrics.unknown.add(scan.report.unknown.saturating_sub(unknown), &[]);
            self.publish_pages(shard, &mut pages, scan, own_page, out).await?;
        }
        drop(items);
        self.publish_pages(shard, &mut pages, scan, true, out).await?;
        scan.summary = evaluator.finish().await?;
        scan.summary.coverage.record_filters(&parts.inventory.matched_filters(&scope));
        for (part, problem) in std::mem::take(&mut scan.summary.problems) {
            let part = part.unwrap_or_else(|| shard.to_owned());
            warn!(shard = part, problem, "a shard was not evaluated completely");
            scan.report.complete = false;
            scan.report.failed_shards.insert(part, problem);
        }
        for cleared in std::mem::take(&mut scan.summary.cleared) {
            self.announce_cleared(&cleared, scan, out).await?;
        }
        Ok(Ok(()))
    }

    /// Publishes a notice that a subscriber's mark was cleared.
    async fn announce_cleared(&self, cleared: &ClearedMark, scan: &ShardScan, out: &Publisher) -> Result<(), Failure> {
        let now_ms = self.now_ms();
        let says = match cleared.gone {
            true => "the subscriber does not exist any more, or no rule applies to it",
            false => "the subscriber is active again, so the action is cancelled",
        };
        info!(subject = cleared.subject, says, "cleared the mark of a subscriber");
        let notice = Notice {
            scan: scan.report.scan.id,
            target: self.parts.target.clone(),
            subject: cleared.subject.clone(),
            announced: Announced::Cleared,
            says: says.to_owned(),
            at_ms: now_ms,
            not_before_ms: None,
            bytes: 0,
            trace_id: telemetry::trace_id(&Span::current()),
        };
        let id = event_id("notice", &[&notice.scan.to_string(), &notice.subject, notice.announced.name()]);
        let trace = telemetry::trace_of(&Span::current());
        let event = Event::new(id.to_string(), &self.source, &self.parts.target, timestamp(now_ms), trace, notice)?;
        out.emit(&event).await.map(|_| ())
    }
}

/// Starts a candidate's own trace, linked to the scan's trace.
fn start_candidate_trace(subject: &str, kind: &str, shard_scan: &ShardScan, decision: &Decision) -> Trace {
    let span = info_span!(
        parent: None,
        "sight",
        otel.name = format!("create candidate.{kind}"),
        otel.kind = "producer",
        messaging.system = "trimtab",
        messaging.operation.type = "create",
        messaging.operation.name = "create",
        messaging.destination.template = format!("candidate.{kind}"),
        trimtab.subject = subject,
        trimtab.scan = %shard_scan.report.scan.id,
        trimtab.verdict = decision.verdict.name(),
        trimtab.bytes = decision.bytes,
    );
    let scan = Span::current().context().span().span_context().clone();
    if scan.is_valid() {
        span.add_link(scan);
    }
    telemetry::trace_of(&span)
}
