//! Divides an interest stream or a work queue into the backlogs of its consumers and the messages that none awaits.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use trimtab_events::internal::byte_causes::{Cause, StoredPart};
use trimtab_events::internal::count;
use trimtab_events::subjects::overlap;
use trimtab_events::{ImpliedReader, JetStreamConsumer, StreamOwner, StreamRetention, Subscriber, SubscriberClass};
use trimtab_target_api::Result;

use super::reads::MAX_SUBJECTS;
use super::{Diagnosis, MAX_NAMED};
use crate::jetstream::readers::Consumer;
use crate::jetstream::responses::StreamLayout;

/// The most pairs of a subject and a consumer that are compared.
const MAX_COMPARISONS: u64 = 2_000_000;

/// A client that fetches from time to time is not connected in between.
const RECENT_MS: i64 = 60_000;

/// Subtracts up to `wanted` and returns the amount.
fn take(from: &mut u64, wanted: u64) -> u64 {
    let taken = wanted.min(*from);
    *from -= taken;
    taken
}

fn held(state: &JetStreamConsumer) -> u64 {
    state.pending.saturating_add(state.ack_pending)
}

impl Diagnosis<'_> {
    pub(super) async fn divide_backlogs(&self, layout: StreamLayout) -> Vec<StoredPart> {
        let listed = self.log.subscribers.iter().zip(&self.stream.consumers);
        let mut consumers: Vec<_> = listed
            .filter(|(one, _)| ImpliedReader::parse(&one.name).is_none())
            .filter_map(|(one, state)| Some((one, state.present()?)))
            .collect();
        consumers.sort_by_key(|(one, state)| (self.released.contains(&one.name.as_str()), Reverse(held(state))));
        let (mut parts, mut rest, mut in_flight) = (Vec::new(), self.stream.messages, 0_u64);
        // Consumers with equal filters share a backlog. Others add up, so that no needed message counts as unneeded.
        let mut counted: BTreeMap<&[String], u64> = BTreeMap::new();
        for (consumer, state) in consumers {
            let shared = counted.entry(&state.filters).or_default();
            in_flight = in_flight.saturating_add(state.ack_pending.min(*shared));
            let messages = take(&mut rest, held(state).saturating_sub(*shared));
            *shared += messages;
            parts.extend((messages > 0).then(|| self.backlog(consumer, state, messages)));
        }
        self.name_mqtt_clients(&mut parts).await;
        if rest > 0 {
            parts.extend(
                self.divide_rest(rest, in_flight, layout).await.unwrap_or_else(|e| vec![self.unreadable(rest, &e)]),
            );
        }
        parts
    }

    fn backlog(&self, consumer: &Subscriber, state: &JetStreamConsumer, messages: u64) -> StoredPart {
        let (cause, step) = if consumer.class == SubscriberClass::System {
            (Cause::BACKLOG, "check that the mirror or source behind this consumer is copying")
        } else if state.paused_until_ms.is_some() {
            (Cause::BACKLOG, "resume the consumer when its pause is no longer needed")
        } else if state.waiting > 0 || state.push_bound {
            (Cause::BACKLOG, "check that the connected client keeps up")
        } else if self.name.starts_with("$MQTT_") {
            (Cause::MQTT_OFFLINE, "if the client is retired, connect once as it with a clean session")
        } else if state.last_active_ms.is_some_and(|at_ms| self.stream.read_ms.saturating_sub(at_ms) < RECENT_MS) {
            (Cause::BACKLOG, "its client was active within a minute; check that it keeps up")
        } else if self.stream.retention == StreamRetention::WorkQueue || self.stream.owner != StreamOwner::User {
            (Cause::BACKLOG, "check that a client reads this consumer")
        } else if state.inactive_threshold_ms.is_some() {
            (Cause::BACKLOG, "start its client, or wait for its inactive_threshold")
        } else {
            (Cause::BACKLOG, "start its client, or let a stale_after rule release it")
        };
        let info = self.command("to see its state", "consumer info {} {}", &[self.name, &consumer.name]);
        StoredPart { consumer: Some(consumer.name.clone()), ..self.part(cause, messages, step).with(info) }
    }

    async fn name_mqtt_clients(&self, parts: &mut [StoredPart]) {
        for part in parts.iter_mut().filter(|part| part.cause == Cause::MQTT_OFFLINE).take(MAX_NAMED) {
            match self.read_client_id(part.consumer.as_deref().unwrap_or_default()).await {
                Ok(id) => {
                    part.next_step = format!("if client {id:?} is retired, connect once as it with a clean session")
                }
                Err(e) => return part.details.push(format!("the client ID is unknown: {e}")),
            }
        }
    }

    /// Divides the messages that are in no backlog. Up to `in_flight` of them may still await an acknowledgement.
    async fn divide_rest(&self, mut rest: u64, in_flight: u64, layout: StreamLayout) -> Result<Vec<StoredPart>> {
        let consumers = self.account.consumers(self.limiter, self.name).await?;
        let states: Option<Vec<_>> = consumers.iter().map(|one| one.listed.1.present()).collect();
        let Some(states) = states.filter(|_| self.stream.consumers.iter().all(|state| state.present().is_some()))
        else {
            return Ok(vec![self.part(
                Cause::UNKNOWN,
                rest,
                "plan again when all consumers of the stream can be read",
            )]);
        };
        let is_all_read = states.iter().any(|state| state.filters.is_empty());
        let can_list = layout.subjects <= MAX_SUBJECTS.min(MAX_COMPARISONS / states.len().max(1) as u64);
        let now = self.read_stream(can_list && !is_all_read).await?;
        let mut unread: Vec<_> = now.subjects.unwrap_or_default().into_iter().collect();
        unread
            .retain(|(subject, _)| !states.iter().any(|state| overlap(&state.filters, std::slice::from_ref(subject))));
        unread.sort_by_key(|(_, messages)| Reverse(*messages));
        let total = unread.iter().map(|(_, messages)| *messages).fold(0, u64::saturating_add);
        let without_consumer = take(&mut rest, if states.is_empty() { u64::MAX } else { total });
        let named = unread.iter().take(MAX_NAMED);
        let named = named.map(|(subject, messages)| {
            format!("subject {subject:?} has {} and no consumer", count(messages, "message"))
        });

        // The stream and its consumers are read at different times, so traffic also leaves a difference.
        let published = now.stream.last.saturating_sub(self.stream.last);
        let removed = self.stream.messages.saturating_add(published).saturating_sub(now.stream.messages);
        let mut parts = self.take_exhausted(&consumers, true, &mut rest);
        let moving = take(&mut rest, published.max(removed).saturating_add(in_flight));
        parts.push(self.part(Cause::BACKLOG, moving, "plan again; these messages were in delivery during the scan"));
        parts.extend(self.take_exhausted(&consumers, false, &mut rest));
        if self.stream.retention == StreamRetention::Interest {
            parts.push(self.unneeded(without_consumer + rest).with(named));
            return Ok(parts);
        }
        let list = self.command("to list the subjects", "stream subjects {}", &[self.name]);
        let step = "add a consumer for these subjects, or stop their publishers";
        parts.push(self.part(Cause::UNREAD, without_consumer, step).with(named).with(list.clone()));
        let (cause, step) = match can_list || is_all_read {
            true => (Cause::PASSED, "recreate the consumer to have them delivered again"),
            false => (Cause::UNKNOWN, "look for subjects without a consumer; there are too many to check"),
        };
        parts.push(self.part(cause, rest, step).with(list));
        Ok(parts)
    }

    /// The messages past `max_deliver` that the server counts, or else those that it may have left uncounted.
    fn take_exhausted(&self, consumers: &[Consumer], is_counted: bool, rest: &mut u64) -> Vec<StoredPart> {
        let is_work_queue = self.stream.retention == StreamRetention::WorkQueue;
        let exhausted = consumers
            .iter()
            .filter(|one| (one.redelivered > 0) == is_counted && one.dead_letters(self.stream).is_some());
        let part = |one: &Consumer| {
            let messages = take(rest, if is_counted { one.redelivered } else { u64::MAX });
            let step = match is_work_queue {
                true => "fix the client, then recreate the consumer to retry them",
                false => "handle the failed messages, then remove each by its sequence",
            };
            let oldest = self.command(
                "to see the stream's oldest message",
                "stream get {} {}",
                &[self.name, &self.stream.first.to_string()],
            );
            let caveat = (!is_counted).then(|| "the server does not count them, so this is an upper bound".to_owned());
            let part = self.part(Cause::EXHAUSTED, messages, step).with(caveat).with(oldest);
            StoredPart { consumer: Some(one.name().to_owned()), ..part }
        };
        exhausted.map(part).collect()
    }

    /// The commands are those of a [`Sweeper`](crate::jetstream::sweep::Sweeper), so they stay safe when the plan is old.
    fn unneeded(&self, messages: u64) -> StoredPart {
        if !self.stream.can_reset {
            let step = "check for lagging mirrors and sources; from NATS 2.14 on, a plan gives a safe removal";
            return self.part(Cause::UNNEEDED, messages, step);
        }
        let names = [self.name, &self.stream.last.saturating_add(1).to_string()];
        let commands = [
            ("first", "consumer add {} trimtab-sweep --pull --deliver {} --inactive-threshold 2m --defaults"),
            ("then", "consumer reset {} trimtab-sweep --sequence {} -f"),
        ];
        let commands = commands.iter().filter_map(|(purpose, template)| self.command(purpose, template, &names));
        self.part(
            Cause::UNNEEDED,
            messages,
            "free them by resetting a temporary consumer (details in `plan --explain`)",
        )
        .with(commands)
    }
}
