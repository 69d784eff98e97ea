//! Measures the bytes that a stream frees after an action.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use trimtab_events::JetStreamStream;

/// The size of a stream at one time.
#[derive(Debug, Clone, Copy)]
pub(super) struct StreamSize {
    messages: u64,
    bytes: u64,
    first: u64,
    last: u64,
}

impl StreamSize {
    pub(super) fn of(stream: &JetStreamStream) -> StreamSize {
        StreamSize { messages: stream.messages, bytes: stream.bytes, first: stream.first, last: stream.last }
    }
}

/// How long a measurement waits.
#[derive(Clone, Copy)]
pub(super) struct Waits {
    /// For the first removal.
    pub(super) start: Duration,
    /// For each further one.
    pub(super) quiet: Duration,
    pub(super) total: Duration,
}

impl Waits {
    /// For a backlog that the server removes message by message.
    pub(super) const LARGE: Waits =
        Waits { start: Duration::from_secs(3), quiet: Duration::from_secs(3), total: Duration::from_secs(60) };
}

/// The decrease in a stream's size.
pub(super) struct Freed {
    before: StreamSize,
    /// The last released sequence.
    end: u64,
    latest: Option<StreamSize>,
    /// The largest decrease that was seen, because publishers refill the stream.
    pub(super) messages: u64,
    /// Likewise. `None` if the stream could not be read.
    pub(super) bytes: Option<i64>,
    /// Whether the stream was still shrinking at the end of the wait.
    pub(super) is_unfinished: bool,
}

impl Freed {
    pub(super) fn new(before: StreamSize, end: u64) -> Freed {
        Freed { before, end, latest: None, messages: 0, bytes: None, is_unfinished: false }
    }

    /// Whether a message from before the action is certainly gone.
    pub(super) fn is_confirmed(&self) -> bool {
        self.messages > 0 || self.latest.is_some_and(|now| now.first > self.before.first)
    }

    /// Whether the stream starts after the released messages.
    pub(super) fn is_complete(&self) -> bool {
        self.latest.is_some_and(|now| now.first > self.end)
    }

    /// Why no removal is confirmed, if none is.
    pub(super) fn doubt(&self) -> Option<&'static str> {
        (!self.is_confirmed()).then_some(match self.latest {
            None => "the freed size is unknown, because the stream could not be read",
            Some(now) if now.last > self.before.last => {
                "the freed size is unknown, because the stream received new messages and did not shrink"
            }
            Some(_) => "the stream has freed nothing yet",
        })
    }

    /// Reads the stream until it has stopped shrinking.
    pub(super) async fn measure<Read: Future<Output = Option<StreamSize>>>(
        &mut self,
        waits: Waits,
        read: impl Fn() -> Read,
    ) {
        let (started, mut interval) = (Instant::now(), Duration::from_millis(10));
        let mut deadline = started + waits.start;
        loop {
            let (earlier, requested) = ((self.messages, self.is_confirmed()), Instant::now());
            if let Some(now) = read().await {
                self.latest = Some(now);
                self.messages = self.messages.max(self.before.messages.saturating_sub(now.messages));
                self.bytes = self.bytes.max(i64::try_from(self.before.bytes.saturating_sub(now.bytes)).ok());
            }
            if earlier != (self.messages, self.is_confirmed()) {
                deadline = Instant::now() + waits.quiet;
            }
            self.is_unfinished = !self.is_complete() && requested < deadline;
            if !self.is_unfinished || (self.is_confirmed() && started.elapsed() > waits.total) {
                return;
            }
            sleep(interval).await;
            interval = (interval * 2).min(Duration::from_millis(200));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Measures a stream of 100 messages of 10 bytes. `state_at` gives its messages, first and last sequence by the
    /// milliseconds since the action.
    async fn measure_stream(state_at: fn(u64) -> Option<(u64, u64, u64)>) -> Freed {
        let size = |(messages, first, last)| StreamSize { messages, bytes: messages * 10, first, last };
        let (started, mut freed) = (Instant::now(), Freed::new(size((100, 1, 100)), 100));
        let read = || async move { state_at(started.elapsed().as_millis().try_into().unwrap()).map(size) };
        freed.measure(Waits::LARGE, read).await;
        freed
    }

    #[tokio::test(start_paused = true)]
    async fn a_delayed_or_slow_removal_is_measured() {
        let delayed = measure_stream(|ms| Some((if ms < 300 { 100 } else { 40 }, 1, 100))).await;
        assert_eq!((delayed.bytes, delayed.doubt(), delayed.is_unfinished), (Some(600), None, false));
        let slow = measure_stream(|ms| Some((100 - ms / 1_000, 1, 100))).await;
        assert_eq!((slow.bytes, slow.doubt(), slow.is_unfinished), (Some(600), None, true));
    }

    #[tokio::test(start_paused = true)]
    async fn publishers_neither_hide_nor_prove_a_removal() {
        assert_eq!(measure_stream(|ms| Some((40 + ms, 1, 100 + ms))).await.bytes, Some(600));
        assert_eq!(measure_stream(|_| Some((140, 61, 200))).await.doubt(), None);
        assert!(measure_stream(|ms| Some((100, 1, 100 + ms))).await.doubt().unwrap().contains("unknown"));
    }

    #[tokio::test(start_paused = true)]
    async fn an_unchanged_or_unreadable_stream_confirms_nothing() {
        let (unchanged, unreadable) = (measure_stream(|_| Some((100, 1, 100))).await, measure_stream(|_| None).await);
        assert_eq!((unchanged.bytes, unreadable.bytes), (Some(0), None));
        assert!(!unchanged.is_confirmed() && !unreadable.is_confirmed());
    }
}
