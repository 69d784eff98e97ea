//! Reads the resources of a shard and selects the candidates that need an action.

use tracing::{Span, info, info_span, warn};
use trimtab_events::{Announced, Candidate, Decision, LedgerCandidate, Notice, Reason, ScanReport, Trace, event_id};
use trimtab_policy::rules::exclude::UNKNOWN;
use trimtab_policy::{Context, Policy, mutant};
use trimtab_runtime::telemetry;
use trimtab_runtime::worker::Failure;
use trimtab_state::activity::ClearedMark;
use trimtab_state::internal::wakes::Wakes;
use trimtab_state::sightings::Sightings;
use trimtab_target_api::Reads;

use crate::due::horizon_ms;
use crate::evaluate::loads::Loads;
use crate::evaluate::{Evaluator, History, PassError, ScanPolicy};
use crate::pages::{Pages, TOO_LARGE, needs_own_page, prepare};
use crate::scanner::Scanner;
use crate::shard::ShardScan;
use crate::triggers::trail::join_scan_trace;

impl Scanner {
    /// Makes one pass over a shard and publishes its candidates.
    pub(crate) async fn publish_candidates(&self, scan: &mut ShardScan) -> Result<(), PassError> {
        let parts = &self.parts;
        let (shard, scope) = (&scan.shard.clone(), scan.report.scope.clone());
        // Scans that follow changes skip subscribers: staleness is determined across full scans.
        let follows = scan.trigger.follows();
        let (stored, scan_ref) = (scan.history.clone(), scan.report.scan);
        let policy = ScanPolicy::new(&parts.policy, parts.inventory.as_ref(), &scope, Some(&stored))?;
        let reads = |topic: &LedgerCandidate| {
            let reads = policy.reads(topic, scan_ref, &parts.target, parts.clock.now_ms());
            Reads { subscribers: reads.subscribers && !follows, ..reads }
        };
        if let Some(every) = parts.follow {
            scan.due = self.due.begin(shard, scan_ref.id, &scope, follows, horizon_ms(self.now_ms(), every)).await?;
        }
        (scan.page, scan.pages) = (0, Pages::default());
        scan.actions.clear();
        let history = History::leased(&stored, shard, &scope, !follows, scan.fence).await?;
        // A pass over some ledgers cannot tell whether the others are referenced by now.
        let sightings = Sightings::new(parts.store.clone(), &parts.target, scan.report.scan.id, scope.is_all());
        let context = Context { scan: scan_ref, target: &parts.target, now_ms: self.now_ms() };
        let (inventory, wakes) = (parts.inventory.as_ref(), Wakes::of_scan(Some(&stored)));
        let loads = Loads::begin(inventory, shard, wakes, &policy.effective, &context).await?;
        let mut items = loads.scan(shard, &scope, &reads);
        let mut evaluator = Evaluator::new(inventory, &policy, loads, Some(history), Some(sightings));
        while let Some(item) = items.next().await {
            // A snapshot's items are always ready, and the lease is renewed only when this loop yields.
            tokio::task::coop::consume_budget().await;
            if item.is_err() && mutant!(IgnoreShardError) {
                break;
            }
            let ScanReport { topics, unknown, proposed, .. } = scan.report;
            let context = Context { now_ms: self.now_ms(), ..context };
            let evaluated = evaluator.evaluate(item?, &mut items, &mut scan.report, &context).await?;
            let Some((candidate, decisions)) = evaluated else { continue };
            parts.metrics.topics.add(scan.report.topics.saturating_sub(topics), &[]);
            parts.metrics.unknown.add(scan.report.unknown.saturating_sub(unknown), &[]);
            if let (Candidate::Subscriber(log), Some(history)) = (&candidate, &mut evaluator.history) {
                history.record_marks(log, &decisions);
            }
            if !self.propose(candidate, &decisions, &policy.effective, &context, scan).await? {
                scan.report.proposed = proposed;
            }
        }
        drop(items);
        self.publish_pages(scan, true).await?;
        scan.summary = evaluator.finish().await?;
        Ok(self.report_summary(scan).await?)
    }

    /// Adds a candidate with an action to its page. Returns false if its actions must not count as proposed.
    async fn propose(
        &self,
        candidate: Candidate,
        decisions: &[Decision],
        policy: &Policy,
        context: &Context<'_>,
        scan: &mut ShardScan,
    ) -> Result<bool, Failure> {
        if let (Candidate::Ledger(topic), [decision]) = (&candidate, decisions) {
            if let Some(Reason { says: why, .. }) = decision.reasons.iter().find(|reason| reason.rule == UNKNOWN) {
                warn!(subject = topic.subject, why, "keeping a topic because some of its metadata is unknown");
                if let Some(due) = &mut scan.due {
                    due.record_late_needs(topic, policy, context, scan.report.started_ms);
                }
            }
            if scan.due.as_mut().is_some_and(|due| due.record_topic(topic, decision, policy, context)) {
                return Ok(false);
            }
        }
        let action = decisions.iter().find(|decision| decision.verdict.acts());
        let matched = scan.actions.match_approvals(decisions);
        let is_approved = matched.iter().any(|(_, approval)| approval.is_some());
        // Past `max_acts`, candidates are only listed, to keep queues bounded. The next scan finds them again.
        let Some(action) = action.filter(|_| is_approved || scan.has_capacity(&self.parts.caps)) else {
            scan.actions.add(matched);
            return Ok(true);
        };
        let trace = start_candidate_trace(candidate.subject(), candidate.kind(), scan, action);
        let Some(candidate) = prepare(candidate, decisions, policy, context) else {
            warn!(subject = action.subject, "{TOO_LARGE}");
            scan.report.complete = false;
            scan.report.failed_shards.insert(action.subject.clone(), TOO_LARGE.to_owned());
            return Ok(false);
        };
        let own_page = needs_own_page(&candidate);
        self.publish_pages(scan, own_page).await?;
        scan.actions.add(matched);
        scan.pages.push(candidate, decisions, trace, is_approved);
        self.publish_pages(scan, own_page).await?;
        Ok(true)
    }

    /// Reports the matched filters, the problems and the cleared marks of a finished pass.
    async fn report_summary(&self, scan: &mut ShardScan) -> Result<(), Failure> {
        scan.summary.coverage.record_filters(&self.parts.inventory.matched_filters(&scan.report.scope));
        for (part, problem) in std::mem::take(&mut scan.summary.problems) {
            let part = part.unwrap_or_else(|| scan.shard.clone());
            warn!(shard = part, problem, "a shard was not evaluated completely");
            scan.report.complete = false;
            scan.report.failed_shards.insert(part, problem);
        }
        for cleared in std::mem::take(&mut scan.summary.cleared) {
            self.announce_cleared(&cleared, scan).await?;
        }
        Ok(())
    }

    /// Publishes a notice that a subscriber's mark was cleared.
    async fn announce_cleared(&self, cleared: &ClearedMark, scan: &ShardScan) -> Result<(), Failure> {
        let message = match cleared.gone {
            true => "the subscriber does not exist any more, or no rule applies to it",
            false => "the subscriber is active again, so the action is cancelled",
        };
        info!(subject = cleared.subject, says = message, "cleared the mark of a subscriber");
        let notice = Notice {
            scan: scan.report.scan.id,
            target: self.parts.target.clone(),
            subject: cleared.subject.clone(),
            announced: Announced::Cleared,
            says: message.to_owned(),
            at_ms: self.now_ms(),
            not_before_ms: None,
            bytes: 0,
            trace_id: telemetry::trace_id(&Span::current()),
        };
        let id = event_id("notice", &[&notice.scan.to_string(), &notice.subject, notice.announced.name()]);
        scan.publisher.emit(&self.new_event(id, notice)?).await.map(drop)
    }
}

/// Creates the span from which a candidate's decisions and calls descend.
fn start_candidate_trace(subject: &str, kind: &str, shard_scan: &mut ShardScan, decision: &Decision) -> Trace {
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
    join_scan_trace(&span, shard_scan.traced);
    shard_scan.traced += 1;
    telemetry::trace_of(&span)
}
