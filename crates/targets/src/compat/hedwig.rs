//! Released `hedwig` items that have been renamed, or that trimtab does not use.

use std::time::Duration;

use trimtab_target_api::{Permit, Result};

use crate::hedwig::client::{AttachError, Attached, MAX_REDIRECTS};
use crate::hedwig::wire::{FrameError, RequestContext};
use crate::hedwig::znodes::MessageId;
use crate::hedwig::{
    ConsumeResult, FirstDelivery, HedwigAct, HedwigInventory, HubAddress, HubClient, Ledgers, Move, Outcome, Topic,
    Visit,
};
use crate::outgoing::Checked;

/// The former name of [`FirstDelivery`].
#[deprecated(note = "renamed to `FirstDelivery`")]
pub type First = FirstDelivery;

/// The former name of [`ConsumeResult`].
#[deprecated(note = "renamed to `ConsumeResult`")]
pub type Ending = ConsumeResult;

/// The former name of [`HubClient`].
#[deprecated(note = "renamed to `HubClient`")]
pub type Hubs = HubClient;

/// The former name of [`FrameError`].
#[deprecated(note = "renamed to `FrameError`")]
pub type Garbled = FrameError;

/// The former name of [`RequestContext`].
#[deprecated(note = "renamed to `RequestContext`")]
pub type About<'a> = RequestContext<'a>;

impl HedwigAct {
    /// The former name of [`HedwigAct::execute`].
    #[deprecated(note = "renamed to `execute`")]
    pub async fn carry_out(&self, request: &Move<'_>, permit: &Permit) -> Result<(Outcome, Visit)> {
        self.execute(request, permit).await
    }
}

impl HedwigInventory {
    /// The former name of [`HedwigInventory::read_topic`].
    #[deprecated(note = "renamed to `read_topic`")]
    pub async fn look(&self, name: &str) -> Result<Option<Topic>> {
        self.read_topic(name).await
    }
}

/// Whether the hub has deleted the ledgers that a move released.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Collection {
    /// All of them are deleted.
    Collected,
    /// Some remain, and the hub's periodic collection may not have run yet.
    Pending,
    /// Some remain after two collection intervals. Another subscriber holds them, or the hub has lost track of them and
    /// needs a restart. Consuming again does not help.
    NotCollected,
}

/// Checks whether the `expected` ledgers were deleted. `since` is the time since their release, and `interval` is the
/// hubs' `messages_consumed_thread_run_interval`.
pub fn collection(now: &Ledgers, expected: &[i64], since: Duration, interval: Duration) -> Collection {
    let left = now.ranges.iter().any(|range| expected.contains(&range.ledger));
    match (left, since > interval * 2) {
        (false, _) => Collection::Collected,
        (true, false) => Collection::Pending,
        (true, true) => Collection::NotCollected,
    }
}

impl HubClient {
    /// Attaches to an existing subscriber without following redirects. If the topic has just moved, its online
    /// subscribers may not have reconnected yet.
    ///
    /// # Errors
    /// As [`HubClient::attach`], and if the hub does not own the topic.
    pub async fn attach_at_owner(
        &self,
        owner: &HubAddress,
        topic: &str,
        subscriber: &str,
    ) -> std::result::Result<Attached, AttachError> {
        self.attach_with_redirects(owner, topic, subscriber, 0, Checked::No).await
    }

    /// Attaches to an existing subscriber, following redirects from `first` to the topic's owner.
    ///
    /// # Errors
    /// If the subscriber is online or does not exist, or no hub accepts the request. After a timeout, the subscriber
    /// may stay attached until the hub notices the closed connection.
    pub async fn attach(
        &self,
        first: &HubAddress,
        topic: &str,
        subscriber: &str,
    ) -> std::result::Result<Attached, AttachError> {
        self.attach_with_redirects(first, topic, subscriber, MAX_REDIRECTS, Checked::No).await
    }
}

impl Attached {
    /// Consumes up to and including `to` and closes the subscription in one write, then waits for the close response.
    pub async fn consume_and_close(self, to: &MessageId) -> ConsumeResult {
        self.consume_checked(to, Checked::No).await
    }
}
