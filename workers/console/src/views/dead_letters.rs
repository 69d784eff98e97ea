//! Dead letters.

use schemars::JsonSchema;
use serde::Serialize;
use trimtab_bus::DeadLetter;
use trimtab_events::Event;
use trimtab_runtime::worker::Failure;

use crate::Console;

/// The maximum number of dead letters listed.
const MAX_DEAD_LETTERS: usize = 200;

/// The number of dead letters that are searched for those of one of several targets.
const MAX_SHARED_DEAD_LETTERS: usize = 10_000;

/// How long the dead letter count is cached.
const DEAD_LETTER_CACHE_TTL: std::time::Duration = std::time::Duration::from_secs(5);

/// A dead letter: an event that a worker could not process.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[schemars(rename = "LetterView")]
pub(crate) struct DeadLetterView {
    /// The dead letter's ID.
    pub(crate) id: String,
    /// The role of the worker that failed to process the event.
    pub(crate) role: String,
    /// The subject of the event.
    pub(crate) subject: String,
    /// The error.
    pub(crate) why: String,
    /// The number of delivery attempts.
    pub(crate) tries: u64,
    /// When the event was dead-lettered, in milliseconds since the Unix epoch.
    pub(crate) at_ms: i64,
}

impl From<DeadLetter> for DeadLetterView {
    fn from(letter: DeadLetter) -> DeadLetterView {
        let DeadLetter { id, role, why, tries, at_ms, event } = letter;
        let subject = Event::from_bytes(event.as_bytes()).map_or_else(|_| "(invalid event)".to_owned(), |e| e.subject);
        DeadLetterView { id, role, subject, why, tries, at_ms }
    }
}

impl Console {
    /// An invalid event has no known target, so every target shows it.
    pub(crate) fn shows_dead_letter(&self, letter: &DeadLetter) -> bool {
        self.filter.as_ref().is_none_or(|filter| {
            Event::from_bytes(letter.event.as_bytes()).ok().is_none_or(|event| event.target == filter.target)
        })
    }

    /// The latest dead letters of this target, oldest first.
    async fn read_dead_letters(&self) -> Result<Vec<DeadLetter>, Failure> {
        let limit = if self.filter.is_some() { MAX_SHARED_DEAD_LETTERS } else { MAX_DEAD_LETTERS };
        let mut letters = self.parts.bus.dead(limit).await?;
        letters.retain(|letter| self.shows_dead_letter(letter));
        Ok(letters.split_off(letters.len().saturating_sub(MAX_DEAD_LETTERS)))
    }

    pub(super) async fn dead_letters(&self) -> Option<u64> {
        let mut known = self.dead.lock().await;
        if let Some((at, count)) = *known
            && at.elapsed() < DEAD_LETTER_CACHE_TTL
        {
            return count;
        }
        let count = self.read_dead_letters().await.ok().map(|dead| dead.len() as u64);
        *known = Some((tokio::time::Instant::now(), count));
        count
    }

    pub(crate) async fn letters(&self) -> Result<Vec<DeadLetterView>, Failure> {
        let mut letters: Vec<DeadLetterView> =
            self.read_dead_letters().await?.into_iter().map(DeadLetterView::from).collect();
        letters.reverse();
        Ok(letters)
    }
}
