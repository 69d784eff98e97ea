//! Marks. A mark announces an action on a stale subscriber and starts its grace period.

use trimtab_bus::Expect;
use trimtab_events::{Mark, SubscriberCandidate};
use trimtab_runtime::worker::Failure;

use super::{Activity, MARKS, state_subject};

/// A subscriber whose mark was cleared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClearedMark {
    /// The canonical name of the subscriber.
    pub subject: String,
    /// True if the subscriber no longer exists, false if it became active.
    pub gone: bool,
}

impl Activity {
    /// Marks a subscriber and returns the mark. An existing mark with the same progress is kept.
    ///
    /// # Errors
    /// If the store cannot be written.
    pub async fn mark(
        &self,
        log: &SubscriberCandidate,
        name: &str,
        progress: &str,
        now_ms: i64,
    ) -> Result<Mark, Failure> {
        let subject = state_subject(log, name);
        let key = self.key(&subject);
        if let Some((mark, _)) = self.document::<Mark>(MARKS, &key).await?
            && mark.progress == progress
        {
            return Ok(mark);
        }
        let mark = Mark { subject, marked_ms: now_ms, progress: progress.to_owned() };
        self.put(MARKS, &key, &mark, Expect::Anything).await?;
        Ok(mark)
    }

    /// The marks of this target.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub async fn marks(&self) -> Result<Vec<Mark>, Failure> {
        Ok(self.all::<Mark>(MARKS).await?.into_iter().map(|(_, mark)| mark).collect())
    }

    /// The marks of all targets and clusters in the store.
    pub async fn all_marks(&self) -> Result<Vec<Mark>, Failure> {
        Ok(self.list::<Mark>(MARKS, "").await?.into_iter().map(|(_, mark)| mark).collect())
    }
}
