//! Released names of items that have been renamed.

pub(crate) mod bookkeeper;
pub(crate) mod hedwig;
#[cfg(feature = "nats")]
pub(crate) mod jetstream;

use std::collections::HashMap;

use trimtab_target_api::Result;

use crate::pulsar::subscriptions::{ActionResult, SubscriptionState};
use crate::pulsar::{Admin, BrokerCursor, LedgerSequence, TopicName};

/// The former name of [`BrokerCursor`].
#[deprecated(note = "renamed to `BrokerCursor`")]
pub type ToldCursor = BrokerCursor;

/// The former name of [`LedgerSequence`].
#[deprecated(note = "renamed to `LedgerSequence`")]
pub type Row<'a> = LedgerSequence<'a>;

/// The former name of [`SubscriptionState`].
#[deprecated(note = "renamed to `SubscriptionState`")]
pub type Standing = SubscriptionState;

/// The former name of [`ActionResult`].
#[deprecated(note = "renamed to `ActionResult`")]
pub type Acted = ActionResult;

impl Admin {
    /// The former name of [`Admin::read_cursors`].
    #[deprecated(note = "renamed to `read_cursors`")]
    pub async fn standing(&self, name: &TopicName) -> Result<HashMap<String, BrokerCursor>> {
        self.read_cursors(name).await
    }
}
