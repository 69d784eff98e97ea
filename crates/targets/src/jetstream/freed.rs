//! Measures the bytes that a stream frees after an action.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// The size of a stream at one time.
#[derive(Debug, Clone, Copy)]
pub(super) struct StreamSize {
    pub(super) messages: u64,
    pub(super) bytes: u64,
}

/// The decrease in a stream's size.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Freed {
    /// `None` if the stream could not be read.
    pub(super) bytes: Option<i64>,
    /// Whether the stream shrank and then kept its size. Otherwise the server may still remove messages.
    pub(super) settled: bool,
}

impl Freed {
    /// Explains a figure that may be too low. An action that was not planned to free anything needs no note.
    pub(super) fn note(&self, planned_bytes: i64, waited: Duration) -> Option<String> {
        (!self.settled && planned_bytes > 0).then(|| {
            format!(
                "the freed bytes are unknown and may be more than reported: the stream's size had not settled {} s \
                 after the action; `nats stream info` shows its current size",
                waited.as_secs_f32()
            )
        })
    }
}

/// Reads the stream until its size has settled below `before`, or until `timeout` has passed.
pub(super) async fn measure<Read: Future<Output = Option<StreamSize>>>(
    before: StreamSize,
    timeout: Duration,
    read: impl Fn() -> Read,
) -> Freed {
    let started = Instant::now();
    let mut wait = Duration::from_millis(10);
    let mut last: Option<StreamSize> = None;
    loop {
        let now = read().await;
        let settled =
            now.zip(last).is_some_and(|(now, last)| now.messages < before.messages && now.messages == last.messages);
        last = now.or(last);
        if settled || started.elapsed() > timeout {
            let bytes = last.map(|last| i64::try_from(before.bytes.saturating_sub(last.bytes)).unwrap_or(i64::MAX));
            return Freed { bytes, settled };
        }
        sleep(wait).await;
        wait = (wait * 2).min(Duration::from_millis(200));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(1);

    /// Measures a stream of 100 messages of 10 bytes. `messages_at` gives its length by the milliseconds since the action.
    async fn measure_stream(messages_at: fn(u64) -> Option<u64>) -> Freed {
        let (started, size) = (Instant::now(), |messages| StreamSize { messages, bytes: messages * 10 });
        let read = || async move { messages_at(started.elapsed().as_millis().try_into().unwrap()).map(size) };
        measure(size(100), TIMEOUT, read).await
    }

    #[tokio::test(start_paused = true)]
    async fn a_prompt_removal_is_measured() {
        let freed = measure_stream(|ms| Some(if ms < 300 { 100 } else { 40 })).await;
        assert_eq!((freed.bytes, freed.note(600, TIMEOUT)), (Some(600), None));
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_slow_or_unreadable_removal_is_reported_as_unknown() {
        let late = measure_stream(|ms| Some(if ms < 3_000 { 100 } else { 40 })).await;
        let slow = measure_stream(|ms| Some(100 - ms.div_ceil(20))).await;
        let unreadable = measure_stream(|_| None).await;
        assert_eq!((late.bytes, unreadable.bytes), (Some(0), None));
        assert_eq!(late.note(0, TIMEOUT), None, "nothing was planned");
        for freed in [late, slow, unreadable] {
            assert!(freed.note(600, TIMEOUT).is_some_and(|note| note.contains("unknown")), "{freed:?}");
        }
    }
}
