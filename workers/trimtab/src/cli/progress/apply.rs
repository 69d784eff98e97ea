//! Shows the progress of `apply` below its outcomes.

use indicatif::ProgressBar;

use super::{REFRESH_INTERVAL, describe_actions, is_enabled, new_line};

/// Dropping it erases the line.
pub(crate) struct ApplyProgress {
    line: Option<ProgressBar>,
    actions: u64,
}

impl ApplyProgress {
    pub(crate) fn new(actions: u64) -> ApplyProgress {
        // It has a thread of its own, because removing Kafka segments blocks.
        let line = is_enabled().then(new_line).inspect(|line| line.enable_steady_tick(REFRESH_INTERVAL));
        let progress = ApplyProgress { line, actions };
        progress.advance(0);
        progress
    }

    pub(crate) fn advance(&self, finished: u64) {
        if let Some(line) = &self.line {
            line.inc(finished);
            line.set_message(describe_actions(0..line.position(), self.actions, line.elapsed()));
        }
    }
}
