//! Implements [`Act`] for Hedwig: converts a decision to a [`Move`], and its [`Outcome`] to an [`Effect`].

use futures::future::{BoxFuture, FutureExt};
use trimtab_events::{Candidate, Consume, Decision, Log, Position, Verdict};

use super::act::{HedwigAct, Move, Outcome, Visit};
use crate::{Act, Effect, Permit, Record, Skipped, Undo};
use trimtab_target_api::{Class, Finding, Result, TargetError, ZK_RIGHTS};

impl HedwigAct {
    async fn execute_decision(&self, decision: &Decision, seen: &Candidate, permit: &Permit) -> Result<Effect> {
        let what = || format!("executing {} on {}", decision.verdict, decision.subject);
        let invalid = |why: &str| TargetError::new(Class::Invalid, what(), why);
        let consume = decision.consume.as_ref().filter(|_| decision.verdict == Verdict::Consume);
        let consume = consume.ok_or_else(|| invalid("Hedwig supports only the consume action"))?;
        let topic = self.inventory.settings().topic_of(&consume.log);
        let topic = topic.ok_or_else(|| invalid("the topic is not in the configured region"))?;
        let up_to = u64::try_from(consume.to.entry)
            .map_err(|_| invalid("the decision has no valid message ID to consume up to"))?;
        let request = Move {
            topic,
            subscriber: &consume.subscription,
            seen: decision.seen,
            up_to,
            stood_at: earlier_hub_position(consume, seen),
            hub: owner_of(seen),
        };
        match self.attempt(&request, permit).await? {
            (Ok(outcome), visit) => to_effect(decision, &outcome, visit),
            (Err(silent), _) => {
                let skipped = Skipped { rule: "unknown", says: silent.to_string(), alive: false };
                Ok(Effect { skipped: Some(skipped), ..Effect::default() })
            }
        }
    }
}

/// The hub's position at an earlier attachment, if that attachment predates the inactivity that the decision counts.
fn earlier_hub_position(consume: &Consume, seen: &Candidate) -> Option<u64> {
    let Candidate::Subscriber(log) = seen else { return None };
    let observed = log.subscribers.iter().find(|subscriber| subscriber.name == consume.subscription)?.stood?;
    let stale = consume.stale.iter().find(|stale| stale.subscription == consume.subscription)?;
    (observed.since_ms <= stale.history.since_ms).then_some(observed.at)
}

/// The live hub that owned the topic when it was read.
fn owner_of(seen: &Candidate) -> Option<&str> {
    match seen {
        Candidate::Subscriber(log) => match &log.log {
            Log::Hedwig(topic) => topic.hub.present().filter(|hub| hub.alive).map(|hub| hub.address.as_str()),
            Log::Pulsar(_) | Log::JetStream(_) => None,
        },
        Candidate::Ledger(_) | Candidate::Orphan(_) => None,
    }
}

fn to_effect(decision: &Decision, outcome: &Outcome, visit: Visit) -> Result<Effect> {
    let message = outcome.to_string();
    let skipped =
        |rule, alive| Effect { skipped: Some(Skipped { rule, says: message.clone(), alive }), ..Effect::default() };
    let attachment_note = visit.hub.as_ref().map(|hub| {
        let held = visit.held.unwrap_or_default().as_millis();
        let position = visit.stood_at.map_or_else(String::new, |at| format!(" (subscriber at message {at})"));
        format!("attached on hub {hub}{position} for {held} ms")
    });
    let mut effect = match outcome {
        Outcome::Consumed => Effect { aim: visit.to, left_at: visit.to, ..Effect::default() },
        // The metadata may show the move later or never. Only the metadata counts.
        Outcome::InMemoryOnly | Outcome::Uncertain(_) => Effect {
            pending: true,
            aim: visit.to,
            left_at: visit.to,
            notes: vec![message.clone()],
            ..Effect::default()
        },
        Outcome::Online(_) => skipped("online", true),
        Outcome::Ahead { stands } => Effect { stood_at: Some(*stands), ..skipped("active", true) },
        Outcome::MovedOn => skipped("changed", true),
        Outcome::Gone => skipped("gone", false),
        Outcome::HubSubscriber => skipped("protected", false),
        Outcome::Settling => skipped("settling", false),
        Outcome::CaughtUpInHub
        | Outcome::GapBelowInterval
        | Outcome::NothingToFree
        | Outcome::Lost(_)
        | Outcome::Unreadable(_) => skipped("changed", false),
        // An operator must restart the hub, so this is an error instead of a skip.
        Outcome::Wedged(_) => {
            let what = format!("executing {} on {}", decision.verdict, decision.subject);
            return Err(TargetError::new(Class::Refused, what, message));
        }
    };
    let decided = decision.consume.as_ref().map(|consume| consume.to);
    if let (Some(Position { entry, .. }), true) = (visit.to, effect.aim.is_some() && visit.to != decided) {
        effect.notes.push(format!(
            "consumed only up to message {entry}, where the last closed ledger covered by the decision now ends"
        ));
    }
    effect.notes.extend(attachment_note);
    effect.notes.extend(visit.notes);
    Ok(effect)
}

/// An attachment ends with its connection, so no cleanup is needed after a crash.
impl Act for HedwigAct {
    fn examine(&self) -> BoxFuture<'_, Vec<Finding>> {
        async move {
            let hubs = match self.inventory.hubs().await {
                Ok(hubs) => hubs,
                Err(e) => return vec![Finding::failed("hubs", &e, ZK_RIGHTS)],
            };
            if hubs.is_empty() {
                let advice = "a dry run needs no hub; to execute actions, start a hub or check hedwig.region";
                return vec![Finding::bad("hubs", "no hub is registered", advice)];
            }
            let mut found = Vec::new();
            for hub in &hubs {
                let name = format!("hub {}", hub.plain());
                found.push(match self.hubs.check_reachable(hub).await {
                    Ok(()) => Finding::good(name, "reachable"),
                    Err(why) => Finding::bad(
                        name,
                        why.to_string(),
                        "if the hub's announced address is unreachable from this machine, map it in \
                             hedwig.addresses",
                    ),
                });
            }
            found
        }
        .boxed()
    }

    fn act<'a>(
        &'a self,
        decision: &'a Decision,
        seen: &'a Candidate,
        _record: &'a dyn Record,
        permit: &'a Permit,
    ) -> BoxFuture<'a, Result<Effect>> {
        self.execute_decision(decision, seen, permit).boxed()
    }

    fn undo<'a>(
        &'a self,
        undo: &'a Undo,
        _record: &'a dyn Record,
        _permit: &'a Permit,
    ) -> BoxFuture<'a, Result<Effect>> {
        let mut error = undo.impossible();
        if undo.decision.verdict == Verdict::Consume {
            error.why = "a hub moves pointers forward only, and deletes a closed ledger within a minute after every \
                 subscriber has passed it; get any needed messages from the publisher again, and use `trimtab \
                 protect` to prevent further actions on the subscriber"
                .to_owned();
        }
        futures::future::ready(Err(error)).boxed()
    }
}
