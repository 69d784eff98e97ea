//! Tells an overloaded broker, which gets pauses, from one that is down, which is skipped.

use std::collections::HashSet;
use std::time::Duration;

use tokio::time::Instant;

/// Maximum pause between two calls to an overloaded broker.
const MAX_PAUSE: Duration = Duration::from_secs(30);
const MIN_PAUSE: Duration = Duration::from_millis(100);
/// After a connection attempt has timed out, reads fail at once for this long.
const SKIP_FOR: Duration = Duration::from_secs(10);
const MAX_REJECTED: usize = 256;

/// What a call shows about its broker.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Symptom<'a> {
    /// A prompt answer, which can be an error about the resource.
    None,
    /// A slow answer, or status 429.
    Busy,
    /// Status 502 to 504 for this path. Behind it can be the broker, or only the topic's owner.
    Unavailable(&'a str),
    /// The request was sent, and got no answer.
    Silent,
    /// No connection.
    Down,
}

#[derive(Default)]
pub(super) struct Health {
    pause: Duration,
    /// The time before which no call starts.
    pub(super) paused_until: Option<Instant>,
    /// When the pause was last doubled.
    raised: Option<Instant>,
    /// The paths that were unavailable since the pause was last 0.
    rejected: HashSet<String>,
    /// When the latest call failed, if it got no answer. Such an address is tried last.
    pub(super) failed: Option<Instant>,
    skipped_until: Option<Instant>,
    /// When the latest finished call started.
    pub(super) last_call: Option<Instant>,
}

impl Health {
    /// Doubles the pause after a sign of overload, and halves it after a prompt answer.
    pub(super) fn record(&mut self, symptom: Symptom<'_>, started: Instant) {
        let now = Instant::now();
        self.last_call = Some(started);
        self.failed = matches!(symptom, Symptom::Silent | Symptom::Down).then_some(now);
        let has_timed_out = symptom == Symptom::Down && now - started >= super::CONNECT_TIMEOUT;
        self.skipped_until = has_timed_out.then_some(now + SKIP_FOR);
        match symptom {
            Symptom::Down => self.pause = Duration::ZERO,
            Symptom::None if self.pause < MIN_PAUSE / 2 => self.pause = Duration::ZERO,
            Symptom::None => self.pause /= 2,
            // Neither a repeated request nor a concurrent one shows that the pause was too short.
            Symptom::Unavailable(path) if !self.rejected.insert(path.to_owned()) => {
                self.pause = self.pause.max(MIN_PAUSE)
            }
            _ if self.raised.is_some_and(|raised| started < raised) => self.pause = self.pause.max(MIN_PAUSE),
            _ => (self.pause, self.raised) = ((self.pause * 2).clamp(MIN_PAUSE, MAX_PAUSE), Some(now)),
        }
        if self.pause.is_zero() || self.rejected.len() > MAX_REJECTED {
            self.rejected.clear();
        }
        self.paused_until = (!self.pause.is_zero()).then_some(now + self.pause);
    }

    /// Whether a read would probably wait for the connection timeout in vain.
    pub(super) fn is_skipped(&self) -> bool {
        self.skipped_until.is_some_and(|until| Instant::now() < until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_grows_only_with_new_signs_of_overload() {
        let pause = |symptoms: &[Symptom]| {
            let mut health = Health::default();
            symptoms.iter().for_each(|symptom| health.record(*symptom, Instant::now()));
            health.pause.as_millis()
        };
        assert_eq!(pause(&[Symptom::Busy; 20]), 30_000);
        assert_eq!(pause(&["a", "b", "c"].map(Symptom::Unavailable)), 400);
        assert_eq!(pause(&[Symptom::Unavailable("a"); 20]), 100);
        assert_eq!(pause(&[Symptom::Silent, Symptom::Down, Symptom::Down]), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_connection_timeout_suspends_reads() {
        let (mut health, started) = (Health::default(), Instant::now());
        health.record(Symptom::Down, started);
        assert!(!health.is_skipped());
        tokio::time::advance(super::super::CONNECT_TIMEOUT).await;
        health.record(Symptom::Down, started);
        assert!(health.is_skipped());
        tokio::time::advance(SKIP_FOR).await;
        assert!(!health.is_skipped());
    }
}
