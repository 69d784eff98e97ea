//! The requests, outcomes and step notifications of subscription actions.

use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use trimtab_events::{Position, Seen};

use crate::managed_ledger::Hole;
use crate::pulsar::{ConnectedConsumer, CursorNode, TopicName};
use trimtab_target_api::Result;

/// One subscription of one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subscriber {
    /// The topic, or one partition of a partitioned topic.
    pub topic: TopicName,
    /// The decoded name of the subscription.
    pub subscription: String,
    /// The identity and version of the cursor's node at the time of the decision.
    pub cursor: Seen,
    /// Whether a broker already had the topic loaded, in which case the action does not unload it.
    pub loaded: bool,
}

/// A request to acknowledge a subscription's messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Consume {
    /// The subscription to move.
    pub subscriber: Subscriber,
    /// The last entry to acknowledge.
    pub up_to: Position,
    /// What to trim afterwards.
    pub trim: Trim,
}

/// A request to delete a subscription.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delete {
    /// The subscription to delete.
    pub subscriber: Subscriber,
    /// What to trim afterwards.
    pub trim: Trim,
}

/// What to trim after a subscription has changed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Trim {
    /// Do not trim.
    #[default]
    Nothing,
    /// Trim once without waiting, because the ledgers may depend on other subscriptions that have not moved yet.
    Whatever,
    /// Trim, and wait until the metadata no longer lists these ledgers.
    These(Vec<i64>),
}

/// A request to restore the position that a subscription had before an earlier action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restore {
    /// The subscription to restore. Only the identity of its node is compared, because actions change the version.
    pub subscriber: Subscriber,
    /// Where the earlier action left the subscription. A subscription that has moved since is in use. If `None`, any
    /// position from `resume_at` on is accepted.
    pub left_at: Option<Position>,
    /// The first entry to deliver again: [`SubscriptionState::resume_at`].
    pub resume_at: Position,
    /// The individually acknowledged ranges: [`CursorInfo::holes`](crate::pulsar::CursorInfo::holes) of
    /// [`SubscriptionState::node`].
    pub holes: Vec<Hole>,
}

/// The outcome of a subscription action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome<T> {
    /// The action was executed.
    Done(T),
    /// A consumer is connected or is connecting, so the subscription is active.
    Online(Online),
    /// The action was not executed, because the state has changed since the decision.
    Skipped(Skip),
}

/// Evidence that a subscription is active.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Online {
    /// The consumers, if the topic's statistics name them.
    pub who: Vec<ConnectedConsumer>,
    /// How the consumer was detected.
    pub how: String,
}

/// Why an action was not executed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Skip {
    /// The subscription or its topic does not exist.
    #[error("the subscription is gone")]
    Gone,
    /// A new subscription has the same name.
    #[error("the subscription was deleted and created again")]
    MadeAnew,
    /// The cursor's node was written after the decision. Holds the old and the new version.
    #[error("the subscription's cursor was written after the decision (version {0} then, {1} now)")]
    Written(i32, i32),
    /// The subscription was deleted just before the attach, which created it again. The new one was removed.
    #[error(
        "the subscription was deleted during the action; the attach created it again, and trimtab removed the new \
         one"
    )]
    CreatedAndRemoved,
    /// As [`Skip::CreatedAndRemoved`], but the removal failed. The new subscription is at the end of the topic and has
    /// the property [`CREATED_BY`](super::CREATED_BY).
    #[error(
        "the subscription was deleted during the action; the attach created it again, and the new one could not \
             be removed: {0}"
    )]
    CreatedAndLeft(String),
    /// The subscription is already at the target position.
    #[error("the subscription is already at {0}")]
    Already(Position),
    /// The subscription has moved since the decision, or since the action that is being undone.
    #[error("the subscription has moved to {0}, so it is in use")]
    Moved(Position),
    /// The entry does not exist or is not deliverable yet.
    #[error("{0}")]
    NoSuchEntry(String),
    /// The subscription is of a kind that is never changed.
    #[error("{0}")]
    Protected(String),
}

/// The state of a subscription, read under an exclusive attachment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SubscriptionState {
    /// The cursor's node, read after the attach.
    pub node: CursorNode,
    /// The last acknowledged position: from the broker, or from the node if the broker does not report it.
    pub mark_delete: Position,
    /// The first entry after `mark_delete`, for [`Restore::resume_at`]. `None` if the ledger list does not determine
    /// it.
    pub resume_at: Option<Position>,
    /// The last entry that can be delivered now.
    pub last: Option<Position>,
}

/// The result of an executed subscription action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ActionResult {
    /// The state before the action.
    pub before: SubscriptionState,
    /// The last entry acknowledged: the decided one, or an earlier one to keep a chunked message whole.
    pub up_to: Option<Position>,
    /// The position that the broker reports afterwards. `None` if it reports none, or the subscription was deleted.
    /// Individually acknowledged entries can move it beyond `up_to`.
    pub now: Option<Position>,
    /// The cursor's node, if it already shows the result.
    pub node: Option<CursorNode>,
    /// The metadata does not show the result yet, because the topic stays loaded or ledgers remain.
    pub pending: bool,
    /// Whether the topic was unloaded afterwards.
    pub unloaded: bool,
    /// How long other consumers were locked out.
    pub attached: Duration,
    /// Notes for the operator.
    pub notes: Vec<String>,
}

impl ActionResult {
    pub(super) fn new(before: SubscriptionState, up_to: Option<Position>) -> ActionResult {
        let (node, now, attached) = (None, None, Duration::ZERO);
        ActionResult { before, up_to, now, node, pending: false, unloaded: false, attached, notes: Vec::new() }
    }
}

/// The next step of an action.
#[derive(Debug, Clone, Copy)]
pub enum Step<'a> {
    /// Read the topic's statistics from a broker, which loads the topic.
    Ask,
    /// Attach to the subscription.
    Attach,
    /// Acknowledge up to this position. This is the last chance to record the previous state.
    Acknowledge(&'a SubscriptionState, Position),
    /// Delete the subscription.
    Delete(&'a SubscriptionState),
    /// Seek back, so that this position is delivered next.
    PutBack(&'a SubscriptionState, Position),
    /// Detach from the subscription.
    Detach,
}

/// An observer of an action's steps.
pub trait Steps: Send + Sync {
    /// Called before each step. An error ends the action at that point and leaves nothing behind.
    fn before<'a>(&'a self, step: Step<'a>) -> BoxFuture<'a, Result<()>>;
}

/// An observer that ignores all steps.
#[derive(Debug, Clone, Copy, Default)]
pub struct Unwatched;

impl Steps for Unwatched {
    fn before<'a>(&'a self, _step: Step<'a>) -> BoxFuture<'a, Result<()>> {
        std::future::ready(Ok(())).boxed()
    }
}
