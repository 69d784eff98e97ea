//! Released names of `hedwig` items that have been renamed.

use trimtab_target_api::{Permit, Result};

use crate::hedwig::wire::{FrameError, RequestContext};
use crate::hedwig::{ConsumeResult, FirstDelivery, HedwigAct, HedwigInventory, HubClient, Move, Outcome, Topic, Visit};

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
