//! Actions on subscriptions: acknowledge up to a fixed entry, delete, and restore an earlier position.
//!
//! Every action first attaches to the subscription as an exclusive consumer that requests no messages. The broker
//! refuses the attach while any consumer is connected, and refuses other consumers while it lasts, so the owning broker
//! has the final say. Commands are sent on that attachment, and the broker drops them if it has ended.
//!
//! The steps of an action:
//! 1. Read the cursor's node, and check that it has the identity and version in the decision. Check that the binary
//!    protocol is reachable.
//! 2. Read the topic's statistics from its owner, and check that no consumer is connected. The exclusive attach alone
//!    is not enough: it replaces an exclusive consumer that does not answer the broker's probe within 5 s, such as a
//!    paused one. This request also assigns an owner through the admin API; a binary protocol lookup would load the
//!    whole bundle.
//! 3. Attach with a unique subscription property. If the subscription was just deleted, the attach creates it again;
//!    the property reveals that, and the subscription is removed. A slow attach is abandoned, for the reason in step 2.
//! 4. Read the latest value of the cursor's node, and check its identity again.
//! 5. Read the end of the topic and the cursor's position from the broker's memory. The position must equal the stored
//!    one, unless that is only a lower bound. Otherwise a consumer was active after step 1.
//! 6. Acknowledge, then repeat step 5: the response shows neither that the acknowledgement was applied nor that it is
//!    stored.
//! 7. Detach. Once the broker has begun to store the position, trim, unload, and verify the result in the cursor's
//!    node.

mod attach;
mod chunks;
mod types;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use tokio::time::Instant;
use trimtab_events::Position;

use self::attach::{Abort, Attached, StepResult, action_error};
pub use self::types::{
    ActionResult, Consume, Delete, Online, Outcome, Restore, Skip, Step, Steps, Subscriber, SubscriptionState, Trim,
    Unwatched,
};
use super::act::ActOptions;
use super::admin::Admin;
use super::backlog::{LedgerSequence, Place, entries_of};
use super::binary::Binary;
use super::inventory::{CursorNode, PulsarInventory};
use super::source::Source;
use super::trim::{self, Visit};
use super::wire::{LastMessage, WireError};
use crate::Permit;
#[allow(deprecated, reason = "released name")]
pub use crate::compat::{Acted, Standing};
use crate::managed_ledger::Hole;
use crate::outgoing::PulsarCommand;
use trimtab_target_api::internal::last_check::has_refused;
use trimtab_target_api::internal::response_timeout;
use trimtab_target_api::{Class, Result, TargetError};

/// The property that marks a subscription created by an attach. Its value is unique to the attach.
pub const CREATED_BY: &str = "trimtab.attach";
/// Maximum number of individually acknowledged entries that a restore acknowledges again.
const MAX_RESTORED_ACKS: usize = 10_000;
/// Entries per acknowledgement command.
const ACK_BATCH: usize = 1_000;

/// Timeouts of subscription actions.
#[derive(Debug, Clone)]
pub struct SubscriptionOptions {
    /// How an action waits for its result in the metadata.
    pub times: ActOptions,
    /// An attach that takes longer is abandoned, because the broker may have waited for an unresponsive consumer. Must
    /// be shorter than the brokers' `connectionLivenessCheckTimeoutMillis` (5 s).
    pub prompt: Duration,
}

impl Default for SubscriptionOptions {
    fn default() -> Self {
        SubscriptionOptions { times: ActOptions::default(), prompt: response_timeout(Duration::from_secs(3)) }
    }
}

/// Executes actions on subscriptions.
pub struct Subscriptions {
    admin: Arc<Admin>,
    binary: Arc<Binary>,
    source: Source,
    options: SubscriptionOptions,
    attach_count: AtomicU64,
}

impl Subscriptions {
    /// Sends requests through `admin` and `binary`, and reads the metadata through `inventory`.
    pub fn new(
        admin: Arc<Admin>,
        binary: Arc<Binary>,
        inventory: Arc<PulsarInventory>,
        options: SubscriptionOptions,
    ) -> Subscriptions {
        Subscriptions::with_source(admin, binary, Source::Store(inventory), options)
    }

    pub(super) fn with_source(
        admin: Arc<Admin>,
        binary: Arc<Binary>,
        source: Source,
        options: SubscriptionOptions,
    ) -> Subscriptions {
        Subscriptions { admin, binary, source, options, attach_count: AtomicU64::new(0) }
    }

    /// Acknowledges a subscription's messages up to an entry.
    ///
    /// # Errors
    /// If a read fails, or a broker does not answer or refuses. If the error reports an unknown result, the metadata
    /// shows whether the action was executed.
    pub async fn consume(&self, job: &Consume, steps: &dyn Steps, permit: &Permit) -> Result<Outcome<ActionResult>> {
        let mut visit = Visit::new(permit);
        let result = self.try_consume(job, steps, &mut visit).await;
        // The action may have stopped before the decided position, to keep a chunked message whole.
        let target = result.as_ref().ok().and_then(|result| result.up_to).unwrap_or(job.up_to);
        self.finish_action(&job.subscriber, result, visit, &job.trim, |node| node.info.mark_delete >= target).await
    }

    /// Deletes a subscription while the exclusive attachment guarantees that no consumer is connected.
    ///
    /// # Errors
    /// As [`Subscriptions::consume`].
    pub async fn delete(&self, job: &Delete, steps: &dyn Steps, permit: &Permit) -> Result<Outcome<ActionResult>> {
        let mut visit = Visit::new(permit);
        let result = self.try_delete(job, steps, &mut visit).await;
        self.finish_action(&job.subscriber, result, visit, &job.trim, |_| false).await
    }

    /// Restores the position that a subscription had before an earlier action, if the data still exists.
    ///
    /// # Errors
    /// As [`Subscriptions::consume`].
    pub async fn restore(&self, job: &Restore, steps: &dyn Steps, permit: &Permit) -> Result<Outcome<ActionResult>> {
        let mut visit = Visit::new(permit);
        let result = self.try_restore(job, steps, &mut visit).await;
        let shows = |node: &CursorNode| node.info.mark_delete < job.resume_at;
        self.finish_action(&job.subscriber, result, visit, &Trim::Nothing, shows).await
    }

    async fn try_consume(&self, job: &Consume, steps: &dyn Steps, visit: &mut Visit<'_>) -> StepResult<ActionResult> {
        let found = self.read_expected_cursor(&job.subscriber, true).await?;
        if found.info.mark_delete >= job.up_to {
            return Err(Skip::Already(found.info.mark_delete).into());
        }
        let mut attached = self.attach(&job.subscriber, steps, visit).await?;
        let consumed = self.consume_attached(job, &found, &mut attached, steps).await;
        attached.detach(steps, consumed).await
    }

    async fn consume_attached(
        &self,
        job: &Consume,
        found: &CursorNode,
        attached: &mut Attached<'_>,
        steps: &dyn Steps,
    ) -> StepResult<ActionResult> {
        let what = || job.subscriber.describe(&format!("acknowledging up to {} for", job.up_to));
        let at = attached.state.mark_delete;
        if at >= job.up_to {
            return Err(Skip::Already(at).into());
        }
        attached.check_unmoved(found)?;
        attached.check_deliverable(job.up_to)?;
        let (up_to, moved) = self.align_to_message(&job.subscriber, attached, job.up_to).await?;
        if at >= up_to {
            return Err(Skip::NoSuchEntry(format!(
                "all unacknowledged entries up to {} belong to one chunked message",
                job.up_to
            ))
            .into());
        }
        steps.before(Step::Acknowledge(&attached.state, up_to)).await?;
        let mut result = ActionResult::new(attached.state.clone(), Some(up_to));
        result.notes.extend(moved);
        match attached.send(PulsarCommand::Acknowledge(up_to)).await? {
            Ok(()) => match attached.attachment.last_message().await {
                Ok(LastMessage { mark_delete: Some(position), .. }) if position < up_to => {
                    let why =
                        format!("the broker accepted the acknowledgement, but the subscription is still at {position}");
                    return Err(TargetError::new(Class::Transient, what(), why).into());
                }
                Ok(LastMessage { mark_delete, .. }) => result.now = mark_delete,
                Err(e) => result.notes.push(format!("cannot read the position after the acknowledgement: {e}")),
            },
            Err(e) if may_have_executed(&e) => result.notes.push(format!("the acknowledgement got no response: {e}")),
            Err(e) => return Err(action_error(what(), e)),
        }
        Ok(result)
    }

    async fn try_delete(&self, job: &Delete, steps: &dyn Steps, visit: &mut Visit<'_>) -> StepResult<ActionResult> {
        let found = self.read_expected_cursor(&job.subscriber, true).await?;
        let mut attached = self.attach(&job.subscriber, steps, visit).await?;
        let deleted = async {
            attached.check_unmoved(&found)?;
            steps.before(Step::Delete(&attached.state)).await?;
            let mut result = ActionResult::new(attached.state.clone(), None);
            match attached.send(PulsarCommand::Unsubscribe).await? {
                Ok(()) => {}
                Err(e) if may_have_executed(&e) => result.notes.push(format!("the deletion got no response: {e}")),
                Err(e) => return Err(action_error(job.subscriber.describe("deleting"), e)),
            }
            Ok(result)
        };
        let deleted = deleted.await;
        attached.detach(steps, deleted).await
    }

    async fn try_restore(&self, job: &Restore, steps: &dyn Steps, visit: &mut Visit<'_>) -> StepResult<ActionResult> {
        self.read_expected_cursor(&job.subscriber, false).await?;
        let mut attached = self.attach(&job.subscriber, steps, visit).await?;
        let ledgers = attached.ledgers.clone();
        let restored = seek_back(job, &mut attached, steps).await;
        let mut result = attached.detach(steps, restored).await?;
        // The position is restored, so a consumer that connects now misses nothing. The rest verifies the position and
        // avoids redeliveries.
        let mut attached = match self.attach(&job.subscriber, &Unwatched, visit).await {
            Ok(attached) => attached,
            Err(abort) => {
                result.notes.push(match abort {
                    Abort::Online(_) => "a consumer has connected since".to_owned(),
                    Abort::Skipped(skip) => format!("after the restore: {skip}"),
                    Abort::Failed(e) => format!("the position was restored, but verifying it failed: {e}"),
                });
                return Ok(result);
            }
        };
        let at = attached.state.mark_delete;
        result.now = Some(at);
        if ledgers.sequence().after(at) == Some(job.resume_at) {
            result.notes.extend(restore_holes(&mut attached, &ledgers.sequence(), &job.holes).await);
            return attached.detach(&Unwatched, Ok(result)).await;
        }
        let why = format!("the broker accepted the seek, but the subscription is at {at}");
        let what = job.subscriber.describe(&format!("seeking to {} for", job.resume_at));
        attached.detach(&Unwatched, Err(TargetError::new(Class::Transient, what, why).into())).await
    }

    /// Trims if requested, unloads the topic, and verifies the result in the metadata.
    async fn finish_action(
        &self,
        subscriber: &Subscriber,
        result: StepResult<ActionResult>,
        mut visit: Visit<'_>,
        trim: &Trim,
        shows: impl Fn(&CursorNode) -> bool,
    ) -> Result<Outcome<ActionResult>> {
        let topic = &subscriber.topic;
        let mut result = result;
        if let Ok(result) = &mut result {
            self.wait_until_stored(subscriber, result).await;
        }
        let trimmed = match (&result, trim) {
            // Repeat the trim: it uses the stored position, which lags behind the one that the broker reports.
            (Ok(_), Trim::These(ledgers)) if !ledgers.is_empty() => {
                let retry = trim::Retry::after_cursor_change(subscriber.loaded);
                let Subscriptions { admin, source, options, .. } = self;
                let left = trim::trim_and_wait(admin, source, &options.times, topic, ledgers, retry, &mut visit).await;
                left.map(|left| left.is_empty())
            }
            (Ok(_), Trim::Whatever) => visit.trim(&self.admin, topic).await.map(|()| true),
            _ => Ok(true),
        };
        let is_trim_withheld = has_refused(visit.permit);
        let mut closed = (false, None);
        if !subscriber.loaded {
            closed = Box::pin(visit.unload(&self.admin, &self.source, topic)).await;
        }
        let mut result = match result {
            Ok(result) => result,
            Err(Abort::Online(online)) => return Ok(Outcome::Online(online)),
            Err(Abort::Skipped(skip)) => return Ok(Outcome::Skipped(skip)),
            Err(Abort::Failed(e)) => return Err(e),
        };
        result.unloaded = closed.0;
        result.notes.extend(closed.1);
        match trimmed {
            Ok(true) => {}
            Ok(false) => {
                result.pending = true;
                result.notes.push("some planned ledgers are not deleted yet".to_owned());
            }
            Err(_) if is_trim_withheld => result.pending = true,
            // The subscription has moved even though the trim failed.
            Err(e) => {
                result.pending = true;
                result.notes.push(format!("the trim failed: {e}"));
            }
        }
        self.verify_cursor(subscriber, &mut result, shows).await;
        Ok(Outcome::Done(result))
    }

    /// Waits while the subscription's acknowledgements wait for a new cursor ledger, as the first one after a load
    /// does. They exist only in the broker's memory, and an unload would lose them.
    async fn wait_until_stored(&self, subscriber: &Subscriber, result: &mut ActionResult) {
        let deadline = Instant::now() + self.options.times.settle;
        loop {
            match self.admin.is_switching_ledger(&subscriber.topic, &subscriber.subscription).await {
                Ok(false) => return,
                Ok(true) if Instant::now() < deadline => tokio::time::sleep(self.options.times.look_every).await,
                Ok(true) => {
                    result.notes.push("the broker has not stored the position yet".to_owned());
                    return;
                }
                Err(e) => {
                    result.notes.push(e.to_string());
                    return;
                }
            }
        }
    }

    /// Polls the cursor's node until it shows the result. Does not wait if the topic stays loaded, because the broker
    /// then writes the node only on unload or hours later.
    async fn verify_cursor(
        &self,
        subscriber: &Subscriber,
        result: &mut ActionResult,
        shows: impl Fn(&CursorNode) -> bool,
    ) {
        let times = &self.options.times;
        let deadline = Instant::now() + times.settle;
        let mut wait = times.look_every;
        loop {
            let node = self.source.cursor(&subscriber.topic, &subscriber.subscription).await;
            let same = |node: &CursorNode| node.seen.created_zxid == subscriber.cursor.created_zxid;
            match node {
                Ok(None) => return,
                Ok(Some(node)) if !same(&node) => {
                    result.notes.push("a subscription of that name has been created since".to_owned());
                    return;
                }
                Ok(Some(node)) if shows(&node) => {
                    result.node = Some(node);
                    return;
                }
                Ok(Some(_)) if result.unloaded && Instant::now() + wait <= deadline => {}
                Ok(Some(_)) => {
                    let when =
                        if result.unloaded { "after the topic was unloaded" } else { "while the topic is loaded" };
                    result.notes.push(format!("the cursor's node does not show the change {when}"));
                    result.pending = true;
                    return;
                }
                Err(e) => {
                    result.notes.push(e.to_string());
                    result.pending = true;
                    return;
                }
            }
            tokio::time::sleep(wait).await;
            wait = (wait * 2).min(Duration::from_secs(1));
        }
    }
}

impl Subscriber {
    fn describe(&self, doing: &str) -> String {
        format!("{doing} the subscription {:?} of {}", self.subscription, self.topic.subject())
    }
}

/// Whether the broker may have executed the request despite this error.
fn may_have_executed(error: &WireError) -> bool {
    matches!(error, WireError::Ended(_) | WireError::NoAnswer(_) | WireError::Garbage(_))
}

/// Whether no entry lies between two positions. Loading moves a cursor from the end of one ledger to the start of the
/// next without consuming anything.
fn is_same_position(ledgers: &LedgerSequence<'_>, one: Position, other: Position) -> bool {
    one == other || ledgers.after(other).is_some_and(|next| ledgers.after(one) == Some(next))
}

async fn seek_back(job: &Restore, attached: &mut Attached<'_>, steps: &dyn Steps) -> StepResult<ActionResult> {
    let owned = attached.ledgers.clone();
    let ledgers = owned.sequence();
    // For a missing entry the broker would seek to the next one, or even to the end of the topic.
    if ledgers.place(job.resume_at) == Place::Nowhere {
        return Err(Skip::NoSuchEntry(format!("the data from {} on is gone or never existed", job.resume_at)).into());
    }
    let at = attached.state.mark_delete;
    if ledgers.after(at) == Some(job.resume_at) {
        return Err(Skip::Already(at).into());
    }
    if job.left_at.is_some_and(|left_at| !is_same_position(&ledgers, left_at, at)) || at < job.resume_at {
        return Err(Skip::Moved(at).into());
    }
    steps.before(Step::PutBack(&attached.state, job.resume_at)).await?;
    let what = || job.subscriber.describe(&format!("seeking to {} for", job.resume_at));
    attached.send(PulsarCommand::Seek(job.resume_at)).await?.map_err(|e| action_error(what(), e))?;
    Ok(ActionResult::new(attached.state.clone(), None))
}

/// Acknowledges again the entries that were individually acknowledged before. Returns a note if that fails.
async fn restore_holes(attached: &mut Attached<'_>, ledgers: &LedgerSequence<'_>, holes: &[Hole]) -> Option<String> {
    let mut entries: Vec<Position> = Vec::new();
    for hole in holes {
        match entries_of(ledgers, hole, MAX_RESTORED_ACKS - entries.len()) {
            Some(more) => entries.extend(more),
            None => {
                return Some(format!(
                    "more than {MAX_RESTORED_ACKS} entries had been acknowledged individually; they will be \
                         delivered again"
                ));
            }
        }
    }
    for batch in entries.chunks(ACK_BATCH) {
        let why = match attached.send(PulsarCommand::AcknowledgeEach(batch)).await {
            Ok(Ok(())) => continue,
            Ok(Err(e)) => e.to_string(),
            Err(e) => e.to_string(),
        };
        return Some(format!("entries that had been acknowledged individually may be delivered again: {why}"));
    }
    None
}
