//! Waiting for a condition: [`eventually!`](crate::eventually!) and its deadline.

use std::fmt::{Debug, Display};
use std::time::Duration;

// Follows a paused Tokio clock, and is the system clock everywhere else.
use tokio::time::Instant;

/// The default time limit. It is long because only a failing test waits for all of it.
pub const LIMIT: Duration = Duration::from_secs(300);

/// Evaluates an expression until a condition accepts its value, and returns that value.
///
/// The condition gets a reference to the value. After [`LIMIT`], or `within = DURATION`, the macro panics with the last
/// value. In async code, write `async` before the description. The expression may use `.await` and `?`.
///
/// ```
/// let mut numbers = 1..;
/// let found = trimtab_tests::eventually!("a third number", numbers.next(), |number| *number == Some(3));
/// assert_eq!(found, Some(3));
/// ```
#[macro_export]
macro_rules! eventually {
    (@poll $pause:ident, $sleep:expr, $what:expr, $observe:expr, |$seen:pat_param| $accept:expr $(, within = $limit:expr)? $(,)?) => {{
        let deadline = $crate::eventually::Deadline::start()$(.within($limit))?;
        loop {
            let $pause = {
                let observation = $observe;
                let $seen = &observation;
                let accepted: bool = $accept;
                if accepted {
                    break observation;
                }
                deadline.next_pause(&$what, &observation)
            };
            $sleep;
        }
    }};
    (async $($rest:tt)*) => { $crate::eventually!(@poll pause, $crate::time::let_pass_async(pause).await, $($rest)*) };
    ($what:expr, $($rest:tt)*) => { $crate::eventually!(@poll pause, $crate::time::let_pass(pause), $what, $($rest)*) };
}

/// The time limit of one wait.
#[derive(Debug)]
pub struct Deadline {
    started: Instant,
    limit: Duration,
}

impl Deadline {
    /// Starts a wait of at most [`LIMIT`].
    pub fn start() -> Self {
        Self { started: Instant::now(), limit: LIMIT }
    }

    /// Sets another time limit.
    #[must_use]
    pub fn within(self, limit: Duration) -> Self {
        Self { limit, ..self }
    }

    /// Returns the pause before the next observation.
    ///
    /// # Panics
    /// If the time limit has passed.
    #[track_caller]
    pub fn next_pause(&self, what: &dyn Display, last: &dyn Debug) -> Duration {
        let waited = self.started.elapsed();
        assert!(
            waited < self.limit,
            "timed out after {:?} waiting for: {what}\nlast observation: {last:#?}",
            self.limit
        );
        pause_after(waited)
    }
}

/// Pauses grow, so long waits leave the CPU to the awaited process and to other tests.
pub(crate) fn pause_after(waited: Duration) -> Duration {
    (waited / 10).clamp(Duration::from_millis(2), Duration::from_millis(250))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    #[should_panic(expected = "timed out after 5s waiting for: a minute\nlast observation: 5")]
    async fn a_timeout_reports_the_last_observation() {
        let start = Instant::now();
        eventually!(async "a minute", start.elapsed().as_secs(), |s| *s == 60, within = Duration::from_secs(5));
    }
}
