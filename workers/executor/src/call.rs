//! Calls the target to execute an action, then reads the metadata again.

use tracing::{Instrument, info, info_span, warn};
use trimtab_events::{
    Candidate, Decision, LedgerSet, Log, Status, SubscriberCandidate, TopicState, Verdict, show_ledgers,
};
use trimtab_policy::internal::Circumstances;
use trimtab_policy::measure_storage;
use trimtab_runtime::worker::Failure;
use trimtab_target_api::internal::last_check::LastCheck;
use trimtab_target_api::{Effect, Permit};

use crate::audit_log::EvidenceRecorder;
use crate::conclusion::Conclusion;
use crate::executor::Executor;
use crate::verify::{
    excess_reason, freed_ledgers, is_on_stream, name_sharers, state_if_deleted, state_of, verify_action,
};

impl Executor {
    /// Executes the action and verifies it. If the target cannot be read afterwards, the intent stays open and is
    /// verified later. Otherwise no outcome would report what the action freed.
    pub(crate) async fn call_target(
        &self,
        decision: &Decision,
        seen: &Candidate,
        before: TopicState,
        last_check: &LastCheck,
        permit: &Permit,
    ) -> Result<Conclusion, Failure> {
        let span = info_span!(
            "act",
            otel.name = format!("act {}", decision.verdict),
            otel.kind = "client",
            trimtab.subject = decision.subject,
            trimtab.verdict = decision.verdict.name(),
            trimtab.decision = %decision.id,
            trimtab.bytes = decision.bytes,
        );
        info!(
            subject = decision.subject,
            verdict = decision.verdict.name(),
            ledgers = %show_ledgers(&decision.ledgers),
            "executing the action"
        );
        let record = EvidenceRecorder { journal: &self.parts.journal, decision };
        let replication = self.parts.inventory.replication(seen);
        let result = last_check.run(|| self.parts.act.act(decision, seen, &record, permit)).instrument(span).await;
        if last_check.has_withheld_everything() {
            return Ok(verify_action(decision, before, result, None));
        }
        // The metadata determines the result, whatever the call returned.
        let observed = match last_check.take_result() {
            Some(topic) => Ok(Some(Candidate::Ledger(topic))),
            None => self.parts.inventory.observe(&decision.subject).await,
        };
        if let (Candidate::Subscriber(old), Ok(Some(Candidate::Subscriber(new)))) = (seen, &observed) {
            self.save_subscriber_state(decision, result.as_ref().ok(), [old, new], last_check.had_clients()).await;
        }
        let after = match &observed {
            Ok(observed) => {
                observed.as_ref().map(|observed| state_of(decision, observed)).or_else(|| state_if_deleted(decision))
            }
            // The action was skipped, so there is nothing to verify.
            Err(_) if result.as_ref().is_ok_and(|effect| effect.skipped.is_some()) => None,
            Err(e) => {
                let called = result.map(|effect| effect.notes.join("; ")).unwrap_or_else(|e| e.to_string());
                warn!(
                    subject = decision.subject,
                    called, "cannot read the result of an action; verification will be retried"
                );
                let why = format!(
                    "cannot verify the action on {}: {e}; verification will be retried, at the latest on \
                         restart",
                    decision.subject
                );
                return Err(Failure::new(e.class(), why));
            }
        };
        // An action on a stream that has run to its end knows why it is pending.
        let current = observed.as_ref().ok().and_then(Option::as_ref);
        let current = current.filter(|_| result.is_err() || !is_on_stream(decision));
        let mut conclusion = verify_action(decision, before, result, after);
        name_sharers(decision, current, last_check.sharers(), &mut conclusion);
        let (gone, _) = freed_ledgers(conclusion.before.as_ref(), conclusion.after.as_ref());
        self.turns.record_freed(decision, &gone);
        let may_have_acted = conclusion.status != Status::Skipped || last_check.has_sent();
        match (seen.topic(), &observed) {
            (Some(topic), Ok(after)) if may_have_acted => {
                let had_clients = last_check.had_clients() || conclusion.reasons.iter().any(|why| why.rule == "online");
                let circumstances = Circumstances { had_clients, unloaded: conclusion.unloaded, ..Default::default() };
                let after = after.as_ref().and_then(Candidate::topic);
                if let Some(after) = after.filter(|_| conclusion.unloaded && !had_clients) {
                    self.turns.record_unload(decision, topic, after);
                }
                conclusion.reasons.extend(self.review_topic(decision, topic, after, circumstances).await);
            }
            (Some(_), _) => {}
            (None, Ok(None)) if decision.verdict == Verdict::DeleteOrphan && conclusion.status == Status::Failed => {
                self.target_stop.raise(decision, "the ledger may be in use, and could not be restored".to_owned());
            }
            // A Hedwig hub or NATS server deletes data at any time, so no deletion can be attributed to the action.
            (None, _) => {
                let predicted = LedgerSet::new(&decision.ledgers);
                let excess: Vec<i64> = gone.iter().copied().filter(|id| !predicted.contains(*id)).collect();
                conclusion.reasons.extend((!excess.is_empty()).then(|| excess_reason(&excess)));
            }
        }
        if self.parts.inventory.has_bookies() && (conclusion.status != Status::Skipped || !gone.is_empty()) {
            let observed = observed.ok().flatten();
            conclusion.storage = Some(measure_storage(decision, seen, observed.as_ref(), &gone, replication));
        }
        Ok(conclusion)
    }

    /// Records where the action left a subscriber, so that later scans do not take the move for activity. This applies
    /// only if the subscriber is at exactly that position: one that is further ahead has resumed. If the action found
    /// the subscriber active, records that instead.
    async fn save_subscriber_state(
        &self,
        decision: &Decision,
        effect: Option<&Effect>,
        [before, log]: [&SubscriberCandidate; 2],
        had_clients: bool,
    ) {
        let Some(consume) = &decision.consume else { return };
        let (name, now) = (&consume.subscription, self.now_ms());
        let alive = effect.filter(|effect| effect.skipped.as_ref().is_some_and(|skipped| skipped.alive));
        let moved_to =
            effect.filter(|effect| effect.skipped.is_none()).map(|effect| effect.left_at.unwrap_or(consume.to));
        let noted = if let Some(effect) = alive {
            self.parts.activity.record_activity(log, name, effect.stood_at, now).await
        } else if matches!(log.log, Log::Pulsar(_)) {
            let is_deleted = decision.verdict == Verdict::DeleteSubscription && log.position(name).is_none();
            if is_deleted && moved_to.is_some() && !had_clients {
                Box::pin(self.save_deletion(before, name)).await;
            }
            return self.save_visit(decision, [before, log], moved_to, had_clients).await;
        } else if moved_to.is_some() && log.position(name) == moved_to {
            let own = consume.stale.iter().find(|stale| stale.subscription == *name);
            let decided = own.map(|stale| stale.progress.as_str()).unwrap_or_default();
            self.parts.activity.record_own_progress(log, name, decided, now).await
        } else {
            return;
        };
        if let Err(e) = noted {
            warn!(subject = decision.subject, error = %e, "cannot save the subscriber's state after the action");
        }
    }
}
