//! An ordered log of calls, which can fail or suspend a chosen call.

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::Poll;

#[derive(Clone, Default)]
pub(super) struct Recorder(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    calls: Vec<String>,
    /// The label of the call that fails, and how many calls with that label succeed first.
    failure: Option<(&'static str, usize)>,
}

impl Recorder {
    /// Logs a call and returns whether it may take effect.
    pub(super) fn log(&self, label: &str) -> bool {
        let mut state = self.0.lock().unwrap();
        state.calls.push(label.to_owned());
        let Some((label, remaining)) = state.failure.take_if(|(failing, _)| *failing == label) else { return true };
        state.failure = remaining.checked_sub(1).map(|remaining| (label, remaining));
        remaining > 0
    }

    /// Like [`Self::log`], but yields once, so that [`Self::interleave`] can suspend the caller.
    pub(super) async fn enter(&self, label: &str) -> bool {
        let allowed = self.log(label);
        tokio::task::yield_now().await;
        allowed
    }

    /// Fails the last call of an expected sequence, once.
    pub(super) fn fail_last(&self, calls: &[&'static str]) {
        let (last, earlier) = calls.split_last().unwrap();
        self.0.lock().unwrap().failure = Some((last, earlier.iter().filter(|call| *call == last).count()));
    }

    /// Returns and clears the log. Store reads are omitted: tests check the guards that depend on them instead.
    /// So is the daily sweep, on which no step depends.
    pub(super) fn take(&self) -> Vec<String> {
        self.0
            .lock()
            .unwrap()
            .calls
            .drain(..)
            .filter(|call| !call.starts_with("read ") && call != "put swept")
            .collect()
    }

    /// Runs `first` until the call `label` is about to take effect, then all of `second`, then the rest of `first`.
    pub(super) async fn interleave<A: Future, B: Future>(
        &self,
        first: A,
        label: &str,
        second: B,
    ) -> (A::Output, B::Output) {
        let mut first = pin!(first);
        std::future::poll_fn(|context| {
            let finished = first.as_mut().poll(context).is_ready();
            let calls = &self.0.lock().unwrap().calls;
            assert!(!finished, "finished without calling {label:?}: {calls:?}");
            if calls.last().is_some_and(|last| last == label) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        let second = second.await;
        (first.await, second)
    }
}
