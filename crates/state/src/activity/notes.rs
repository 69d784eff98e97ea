//! Notes about where trimtab's own actions left a subscriber, and about activity that an action discovered.

use serde::{Deserialize, Serialize};
use trimtab_bus::Expect;
use trimtab_events::{ObservedPosition, Subscriber, SubscriberCandidate};
use trimtab_runtime::worker::Failure;

use super::visits::Overwritten;
use super::{Activity, OWN, state_subject};

/// One scan adds a step for each partition. A forgotten step looks like activity, which only delays an action.
const MAX_CHAIN: usize = 4096;

/// What trimtab's own actions did to a subscriber or found out about it. Keeps scans from mistaking an action for
/// subscriber activity.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ActionNote {
    pub(super) subject: String,
    /// The progress that the decision was based on, followed by the progress after each action.
    pub(super) chain: Vec<String>,
    /// When the last action ended, in milliseconds since 1970.
    pub(super) until_ms: i64,
    /// When an action found the subscriber active, in milliseconds since 1970, or 0.
    #[serde(default)]
    pub(super) alive_ms: i64,
    /// The position that an action found, if the only evidence of activity was a position that the topic's owner had
    /// not persisted. Kept for the next action while the subscriber's progress is unchanged.
    #[serde(rename = "stood", default, skip_serializing_if = "Option::is_none")]
    pub(super) position: Option<UnpersistedPosition>,
    /// The note is kept for as long as these apply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) overwritten: Option<Overwritten>,
    /// The revision that a scan read.
    #[serde(skip)]
    pub(super) revision: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct UnpersistedPosition {
    at: u64,
    pub(super) progress: String,
}

impl ActionNote {
    pub(super) fn new(subject: String) -> ActionNote {
        ActionNote {
            subject,
            chain: Vec::new(),
            until_ms: 0,
            alive_ms: 0,
            position: None,
            overwritten: None,
            revision: 0,
        }
    }

    pub(super) fn push_progress(&mut self, progress: &str) {
        self.chain.push(progress.to_owned());
        self.chain.drain(..self.chain.len().saturating_sub(MAX_CHAIN));
    }

    /// Adds the unpersisted position to a subscriber, unless the subscriber has moved since.
    pub(super) fn apply_to(&self, subscriber: &mut Subscriber) {
        let progress = subscriber.progress.present();
        let Some(position) = self.position.as_ref().filter(|noted| progress == Some(&noted.progress)) else { return };
        subscriber.stood = Some(ObservedPosition { at: position.at, since_ms: self.alive_ms });
        subscriber.alive_ms = subscriber.alive_ms.max(self.alive_ms);
    }
}

impl Activity {
    /// Whether trimtab's own actions moved a subscriber from the progress `decided` to its current progress.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub async fn is_own_progress(&self, log: &SubscriberCandidate, name: &str, decided: &str) -> Result<bool, Failure> {
        let own = self.document::<ActionNote>(OWN, &self.key(&state_subject(log, name))).await?;
        let now = log.subscribers.iter().find(|s| s.name == name).and_then(|s| s.progress.present());
        Ok(own.is_some_and(|(own, _)| {
            now.is_some() && own.chain.last() == now && own.chain.iter().any(|progress| progress == decided)
        }))
    }

    /// Records the progress that an action left a subscriber at.
    ///
    /// # Errors
    /// If the store cannot be written. The action then looks like subscriber activity, which only delays the next
    /// action.
    pub async fn record_own_progress(
        &self,
        log: &SubscriberCandidate,
        name: &str,
        decided: &str,
        now_ms: i64,
    ) -> Result<(), Failure> {
        let subject = state_subject(log, name);
        let Some(after) = log.subscribers.iter().find(|s| s.name == name).and_then(|s| s.progress.present()) else {
            return Ok(());
        };
        let key = self.key(&subject);
        let known = self.document::<ActionNote>(OWN, &key).await?;
        let expect = known.as_ref().map_or(Expect::Absent, |(_, revision)| Expect::Revision(*revision));
        let mut own = match known {
            Some((own, _)) if own.chain.iter().any(|progress| progress == decided) => own,
            _ => ActionNote { chain: vec![decided.to_owned()], ..ActionNote::new(subject) },
        };
        own.push_progress(after);
        own.until_ms = now_ms;
        self.put(OWN, &key, &own, expect).await
    }

    /// Records that an action found a subscriber active: it was online, it reconnected, or the topic's owner had it at
    /// `found_at`, ahead of the metadata. Finding the same position again is not new activity.
    ///
    /// # Errors
    /// If the store cannot be written.
    pub async fn record_activity(
        &self,
        log: &SubscriberCandidate,
        name: &str,
        found_at: Option<u64>,
        now_ms: i64,
    ) -> Result<(), Failure> {
        let subject = state_subject(log, name);
        let key = self.key(&subject);
        let now = log.subscribers.iter().find(|s| s.name == name).and_then(|s| s.progress.present());
        let position = found_at.zip(now).map(|(at, progress)| UnpersistedPosition { at, progress: progress.clone() });
        if position.is_some()
            && self.document::<ActionNote>(OWN, &key).await?.is_some_and(|(own, _)| own.position == position)
        {
            return Ok(());
        }
        self.put(OWN, &key, &ActionNote { alive_ms: now_ms, position, ..ActionNote::new(subject) }, Expect::Anything)
            .await
    }
}
