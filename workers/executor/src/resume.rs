//! Verifies actions that were interrupted between their intent and their outcome.

use tokio_util::sync::CancellationToken;
use tracing::{Instrument, info_span};
use trimtab_events::internal::load::{LoadFacts, ReaderRisk};
use trimtab_events::{Candidate, Decision, LedgerCandidate, Loaded, Outcome, Status, Verdict};
use trimtab_policy::internal::Circumstances;
use trimtab_policy::internal::load::threats;
use trimtab_policy::measure_storage;
use trimtab_runtime::worker::{Failure, Publisher};
use trimtab_state::internal::wakes::Access;
use trimtab_target_api::internal::last_check::LastCheck;
use trimtab_target_api::{Class, Permit};

use crate::conclusion::{Conclusion, GONE, reason};
use crate::executor::Executor;
use crate::last_check::LoadCheck;
use crate::load::TopicFacts;
use crate::records::StoredIntent;
use crate::revalidate::with_protections;
use crate::verify::{
    NOTHING_FREED, VERIFIED_LATER, freed_ledgers, name_sharers, state_if_deleted, state_of, status_after_restart,
};

const LEFT_LOADED: &str = "the topic may still be loaded, because a request to unload it could expose kept data; \
                           run `trimtab plan --ask-brokers` for the cause and the next step";

impl Executor {
    /// Verifies each action that has an intent but no outcome, and records the outcome. A crash or a failed write to
    /// the audit log leaves such actions. Returns their number.
    ///
    /// # Errors
    /// When the target or the bus cannot be reached. Verification is retried before the next decision and on restart.
    pub async fn close_open_intents(&self, publisher: &Publisher) -> Result<usize, Failure> {
        let open = self.intents.open_keys();
        for key in &open {
            if !self.intents.claim_if_open(key) {
                continue;
            }
            let _claim = self.intents.guard(key);
            let (decision, scan) = key.split_once('/').unwrap_or_default();
            let span = info_span!(parent: None, "resume", trimtab.decision = decision, trimtab.scan = scan);
            self.close_open_intent(key, publisher).instrument(span).await?;
        }
        Ok(open.len())
    }

    /// Accepts a second reader of `__change_events` if the action's own topic has kept data. That reader does harm only
    /// at a failover, whereas a broker applies its policies to a loaded topic within minutes.
    async fn enter_for_clean_up(
        &self,
        decision: &Decision,
        topic: Option<&LedgerCandidate>,
    ) -> Result<Option<Access>, Failure> {
        let Some(mut access) = self.enter_namespace(decision).await? else { return Ok(None) };
        let loaded_by_action = topic.filter(|topic| topic.loaded != Loaded::Yes && decision.verdict != Verdict::Mark);
        if let (Some(topic), Some(ReaderRisk::Proxy)) = (loaded_by_action, &access.facts.reader_risk) {
            let policy = with_protections(&self.parts.policy, &self.parts.activity).await?;
            let facts = LoadFacts { namespace: access.facts.namespace.clone(), own: None };
            if !threats(topic, &facts, &policy, &self.context(decision)).is_empty() {
                (access.facts.reader_risk, access.refusal) = (None, None);
            }
        }
        Ok(Some(access))
    }

    /// Derives the outcome of one interrupted action from the target's current metadata.
    pub(crate) async fn close_open_intent(&self, key: &str, publisher: &Publisher) -> Result<Outcome, Failure> {
        let missing = || Failure::new(Class::Bug, format!("the audit log has no readable intent for action {key}"));
        let Some(StoredIntent { decision, before, topic }) = self.read_open_intent(key).await? else {
            // The action's task was cancelled while its outcome was being written.
            let outcome = self.read_last_outcome(key).await?.ok_or_else(missing)?;
            self.publish_outcome(&outcome, publisher).await?;
            self.intents.close(key);
            return Ok(outcome);
        };
        let decision = decision.ok_or_else(missing)?;
        let access = self.enter_for_clean_up(&decision, topic.as_ref()).await?;
        let refusal =
            access.as_ref().filter(|access| !access.facts.allows_reads()).and_then(|access| access.refusal.as_ref());
        let reads_wake = self.parts.inventory.loading().is_some_and(|loading| loading.address().is_some());
        let left_loaded = refusal.and(access.as_ref()).filter(|access| access.facts.is_awake).map(|_| LEFT_LOADED);
        if let Some((_, why)) = refusal.filter(|_| reads_wake) {
            let message = format!("the result of the interrupted action is unknown: {}", why.says);
            let mut conclusion =
                Conclusion { status: Status::Pending, before, ..Conclusion::skipped("restart", message) };
            conclusion.reasons.extend(left_loaded.map(|message| reason("call", message)));
            return self.finish_action(&decision, conclusion, decision.decided_ms, publisher).await;
        }
        let mut seen = self.parts.inventory.observe(&decision.subject).await?;
        let after = seen.as_ref().map(|seen| state_of(&decision, seen)).or_else(|| state_if_deleted(&decision));
        let status = status_after_restart(&decision, before.as_ref(), after.as_ref());
        let mut reasons = vec![reason("restart", VERIFIED_LATER)];
        reasons.extend(left_loaded.map(|message| reason("call", message)));
        if after.is_none() {
            reasons.push(reason("verify", GONE));
        } else if status == Status::Pending {
            reasons.push(reason("verify", NOTHING_FREED));
        }
        let (mut unloaded, mut had_clients) = (false, false);
        if let (Some(seen), Some(permit), None) = (&seen, Permit::for_mode(self.parts.mode), refusal) {
            let tidy = async {
                let facts = match access.as_ref().zip(seen.topic().filter(|topic| topic.loaded != Loaded::No)) {
                    Some((access, topic)) => {
                        Some(TopicFacts::read(&*self.parts.act, access.facts.clone(), topic).await?)
                    }
                    None => None,
                };
                let check = LoadCheck(seen.topic().map(|topic| (self.protections(&decision), topic.clone(), facts)));
                // A signal does not cancel a clean-up.
                let (last_check, permit) = LastCheck::attach(&permit, check, CancellationToken::new());
                let effect = self.parts.act.tidy(&decision, seen, &permit).await;
                had_clients = last_check.had_clients();
                effect
            };
            match tidy.await {
                Ok(effect) => {
                    unloaded = effect.unloaded;
                    reasons.extend(effect.notes.into_iter().map(|note| reason("call", note)));
                }
                Err(e) => reasons.push(reason("call", format!("cannot clean up after the interrupted action: {e}"))),
            }
        }
        let (gone, _) = freed_ledgers(before.as_ref(), after.as_ref());
        let storage = topic
            .clone()
            .map(|old| measure_storage(&decision, &Candidate::Ledger(Box::new(old)), seen.as_ref(), &gone, None));
        // The totals before and after do not show this if the load has measured the last ledger.
        let freed_bytes = storage.map(|freed| freed.logical.bytes.unwrap_or(0).cast_signed());
        if let Some(topic) = topic.filter(|_| decision.verdict != Verdict::Mark) {
            // The unload has stored the cursors. A retry would no longer learn of the clients, so an error is no failure.
            let mut is_current = false;
            if unloaded && let Ok(stored) = self.parts.inventory.observe(&decision.subject).await {
                (seen, is_current) = (stored, true);
            }
            let circumstances =
                Circumstances { had_clients, unloaded: is_current, interrupted: true, ..Default::default() };
            let current = seen.as_ref().and_then(Candidate::topic);
            reasons.extend(self.review_topic(&decision, &topic, current, circumstances).await);
        }
        let mut conclusion = Conclusion { status, reasons, before, after, unloaded, freed_bytes, storage };
        name_sharers(&decision, seen.as_ref(), Vec::new(), &mut conclusion);
        self.finish_action(&decision, conclusion, decision.decided_ms, publisher).await
    }
}
