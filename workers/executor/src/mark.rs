//! Marks a stale subscriber: announces the action and starts the grace period.

use tracing::Span;
use trimtab_events::{
    Announced, Candidate, Consume, Decision, Event, Mark, Notice, Status, SubscriberCandidate, TopicState, event_id,
    subscriber_subject,
};
use trimtab_policy::{Context, Policy, decide_subscribers};
use trimtab_runtime::clock::timestamp;
use trimtab_runtime::telemetry;
use trimtab_runtime::values::show_bytes;
use trimtab_runtime::worker::{Failure, Publisher};
use trimtab_target_api::Class;

use crate::conclusion::{Conclusion, reason};
use crate::executor::Executor;

impl Executor {
    /// Publishes the notice for a stale subscriber, then stores the mark that starts its grace period.
    pub(crate) async fn mark_subscriber(
        &self,
        decision: &Decision,
        seen: &Candidate,
        before: TopicState,
        publisher: &Publisher,
    ) -> Result<Conclusion, Failure> {
        let (Candidate::Subscriber(log), Some(consume)) = (seen, &decision.consume) else {
            return Err(Failure::new(Class::Bug, "a mark decision must be about a subscriber"));
        };
        let own = consume.stale.iter().find(|stale| stale.subscription == consume.subscription);
        let progress = own.map(|stale| stale.progress.clone()).unwrap_or_default();
        let marked_ms = self.now_ms();
        let message = decision.reasons.first().map(|reason| reason.says.clone()).unwrap_or_default();
        let (bytes, at_stake) = estimate_loss(log, consume, &self.parts.policy, &self.context(decision));
        let notice = Notice {
            scan: decision.scan.id,
            target: self.parts.target.clone(),
            subject: decision.subject.clone(),
            announced: Announced::Marked,
            says: format!("{message}; {at_stake}"),
            at_ms: marked_ms,
            not_before_ms: Some(marked_ms.saturating_add(consume.grace_s.saturating_mul(1000))),
            bytes,
            trace_id: telemetry::trace_id(&Span::current()),
        };
        let id = event_id("notice", &[&notice.scan.to_string(), &notice.subject, notice.announced.name()]);
        let trace = telemetry::trace_of(&Span::current());
        let now = timestamp(self.now_ms());
        let event = Event::new(id.to_string(), &self.source, &self.parts.target, now, trace, notice)?;
        // The grace period must not start unless the notice was published.
        if let Err(e) = publisher.emit(&event).await {
            let message = format!("the grace period was not started, because the notice could not be sent: {e}");
            return Ok(Conclusion { status: Status::Failed, ..Conclusion::skipped("notify", message) });
        }
        self.parts.activity.mark(log, &consume.subscription, &progress, marked_ms).await?;
        Ok(Conclusion {
            status: Status::Done,
            reasons: vec![reason("mark", message)],
            after: Some(before.clone()),
            before: Some(before),
            unloaded: false,
            freed_bytes: None,
            storage: None,
        })
    }
}

/// Returns the bytes that the action would free if the grace period were over (0 if unknown), and a description.
/// Subscribers that are stale together free their data together, so each notice has the total.
fn estimate_loss(
    log: &SubscriberCandidate,
    consume: &Consume,
    policy: &Policy,
    context: &Context<'_>,
) -> (i64, String) {
    let mut later = log.clone();
    for subscriber in &mut later.subscribers {
        let stale = consume.stale.iter().find(|stale| stale.subscription == subscriber.name);
        let subject = subscriber_subject(&log.subject, &subscriber.name);
        subscriber.mark = stale.map(|stale| Mark { subject, marked_ms: i64::MIN, progress: stale.progress.clone() });
    }
    let decisions = decide_subscribers(&later, policy, context);
    let of_subscribers = decisions.iter().take(log.subscribers.len());
    let bytes = of_subscribers
        .filter(|decision| decision.verdict.acts())
        .map(|decision| decision.bytes)
        .fold(0, i64::saturating_add);
    let terms = trimtab_policy::internal::terms_of(&log.log);
    let unit = terms.unit;
    let size = match (bytes, consume.stale.len()) {
        (0, _) => "size unknown".to_owned(),
        (_, 0 | 1) => format!("frees about {}", show_bytes(bytes)),
        (_, count) => format!("the {count} stale subscribers together free about {}", show_bytes(bytes)),
    };
    let last = if terms.reaches_last_ledger { "the last ledger and " } else { "" };
    let later = format!("the action can also reach {last}any published until then");
    (bytes, format!("up to {} unacknowledged {unit} would be discarded ({size}); {later}", consume.messages))
}
