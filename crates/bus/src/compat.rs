//! Names from release 0.1.0 that have been renamed.

use crate::{DeadLetterStats, JetStream, Result, ResultsCursor};

/// The former name of [`DeadLetterStats`].
#[deprecated(note = "renamed to `DeadLetterStats`")]
pub type Glance = DeadLetterStats;

/// The former name of [`ResultsCursor`].
#[deprecated(note = "renamed to `ResultsCursor`")]
pub type Place = ResultsCursor;

impl JetStream {
    /// The former name of [`JetStream::dead_letter_stats`].
    ///
    /// # Errors
    /// As [`JetStream::dead_letter_stats`].
    #[deprecated(note = "renamed to `dead_letter_stats`")]
    pub async fn glance(&self) -> Result<DeadLetterStats> {
        self.dead_letter_stats().await
    }
}
