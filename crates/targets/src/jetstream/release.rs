//! Follows an executed reset, deletion or purge until its messages are gone, and reports if they stay.

use std::time::Duration;

use trimtab_events::internal::large_deletion;
use trimtab_events::subjects::overlap;
use trimtab_events::{Decision, JetStreamConsumer, JetStreamStream, Position, Verdict};
use trimtab_target_api::internal::last_check::note_sharers;
use trimtab_target_api::{Class, Effect, Result};

use super::admin::ConsumerAdmin;
use super::freed::{Freed, StreamSize, Waits};
use super::sharers::{Sharer, choose_awaited, read_sharers};
use super::sweep::{self, Sweeper};

/// A reset, deletion or purge that was sent.
pub(super) struct Release<'a> {
    pub(super) decision: &'a Decision,
    /// The consumer's earlier state. `None` for a purge of messages that no consumer needs.
    pub(super) state: Option<JetStreamConsumer>,
    /// The last released sequence.
    pub(super) end: u64,
    /// The stream at the final check.
    pub(super) before: JetStreamStream,
}

impl Release<'_> {
    /// Records the freed bytes, and marks the effect as pending if the messages stay.
    pub(super) async fn finish(&self, admin: &ConsumerAdmin<'_>, waits: Waits, effect: &mut Effect) {
        effect.aim = Some(Position::of_sequence(self.end));
        let mut freed = Freed::new(StreamSize::of(&self.before), self.end);
        let deleted = self.state.as_ref().filter(|own| {
            self.decision.verdict == Verdict::DeleteSubscription && large_deletion::is_large(&self.before, own.floor)
        });
        let mut sharers = read_sharers(admin, self.decision, self.end).await;
        sharers.retain(|other| self.state.as_ref().is_some_and(|own| overlap(&own.filters, &other.state.filters)));
        let holds_backlog =
            |other: &Sharer| self.state.as_ref().is_some_and(|own| other.holds_backlog(own, self.before.first));
        let is_held = self.decision.verdict != Verdict::Purge && sharers.iter().any(holds_backlog);
        // The actions on the sharers wait for this one, and expire if that takes long.
        let start = if is_held { Duration::ZERO } else { waits.start };
        freed.measure(Waits { start, ..waits }, || read_size(admin)).await;
        if let Some(own) = deleted.filter(|_| !freed.is_complete() && !is_held) {
            if let Err(e) = Box::pin(self.sweep(admin, own, &mut freed, effect)).await
                && freed.messages < own.pending.saturating_add(own.ack_pending)
            {
                effect.pending = true;
                effect.notes.push(format!("the consumer is deleted, but its backlog may still be stored: {e}"));
            }
        } else if !freed.is_confirmed() && (sharers.is_empty() || self.decision.verdict == Verdict::Purge) {
            // A replicated stream removes messages after the response.
            freed.measure(Waits { start: Waits::LARGE.start, ..waits }, || read_size(admin)).await;
        }
        effect.freed_bytes = freed.bytes;
        let note = match (freed.doubt(), &self.state) {
            (Some(_), Some(own)) if !effect.pending && !sharers.is_empty() => {
                effect.pending = true;
                return note_sharers(admin.permit, choose_awaited(&sharers, own, self.before.first));
            }
            (Some(doubt), _) => {
                effect.pending = true;
                format!("{doubt}; a new plan shows what holds its messages")
            }
            (None, _) if freed.is_unfinished => {
                "the stream was still shrinking, so more may be freed than reported".to_owned()
            }
            (None, _) => return,
        };
        effect.notes.push(note);
    }

    /// Removes the backlog that a large deletion has left.
    async fn sweep(
        &self,
        admin: &ConsumerAdmin<'_>,
        own: &JetStreamConsumer,
        freed: &mut Freed,
        effect: &mut Effect,
    ) -> Result<()> {
        let waits = Waits { quiet: Duration::from_secs(1), ..Waits::LARGE };
        if self.before.can_reset {
            let swept = async {
                let sweeper = Sweeper::create(admin, &self.before, own).await?;
                let reset = sweeper.reset(admin).await;
                // The server responds only after the last removal, which can outlast the request.
                let may_run = !reset.as_ref().is_err_and(|e| e.class != Class::Transient);
                let earlier = freed.messages;
                if may_run {
                    freed.measure(waits, || read_size(admin)).await;
                }
                effect.notes.extend(sweeper.delete(admin).await);
                if freed.messages > earlier { Ok(()) } else { reset }
            };
            match swept.await {
                Err(e) if e.class == Class::Refused => {
                    effect.notes.push(format!("cannot use a temporary consumer: {e}"))
                }
                result => return result,
            }
        }
        let purged = sweep::purge(admin, &self.before, own, self.end).await;
        freed.measure(Waits { start: waits.quiet, ..waits }, || read_size(admin)).await;
        purged
    }
}

async fn read_size(admin: &ConsumerAdmin<'_>) -> Option<StreamSize> {
    admin.stream_info().await.ok().as_ref().map(StreamSize::of)
}
