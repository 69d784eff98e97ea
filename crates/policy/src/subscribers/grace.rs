//! The grace period between marking a stale subscriber and acting on it.

use trimtab_events::internal::units::show_seconds;
use trimtab_events::{Consume, Subscriber, Verdict};

use super::Evaluation;
use crate::config::{GRACE_S, Rule};
use crate::rules::exclude::reason;

/// The result for a subscriber that is not marked yet or is in its grace period. `None` once that period is over.
pub(super) fn grace_verdict(
    subscriber: &Subscriber,
    rule: Option<&Rule>,
    now_ms: i64,
    consume: impl FnOnce() -> Consume,
) -> Option<Evaluation> {
    match grace_state(subscriber, rule, now_ms) {
        Grace::Unmarked(grace_s) => {
            let message = format!(
                "a grace period of {} starts; a later scan proposes the action unless there is activity",
                show_seconds(grace_s)
            );
            Some(Evaluation { consume: Some(consume()), ..(Verdict::Mark, reason("mark", message)).into() })
        }
        Grace::Until(at_ms) => {
            let left = show_seconds(at_ms.saturating_sub(now_ms) / 1000);
            let message = format!("marked as stale; the action may run in {left} unless there is activity before then");
            Some(Evaluation::from((Verdict::Keep, reason("grace", message))))
        }
        Grace::Over => None,
    }
}

/// The state of a subscriber's grace period.
pub(super) enum Grace {
    /// Not marked yet. Holds the length of the grace period, in seconds.
    Unmarked(i64),
    /// Marked, with a grace period that ends at this time.
    Until(i64),
    /// The action may be executed.
    Over,
}

pub(super) fn grace_period_s(rule: Option<&Rule>) -> i64 {
    rule.and_then(|rule| rule.grace_s).unwrap_or(GRACE_S)
}

pub(super) fn grace_state(subscriber: &Subscriber, rule: Option<&Rule>, now_ms: i64) -> Grace {
    let grace_s = grace_period_s(rule);
    if grace_s == 0 {
        return Grace::Over;
    }
    // A mark with another progress value is obsolete: the subscriber has moved since.
    let mark = subscriber.mark.as_ref().filter(|mark| subscriber.progress.present() == Some(&mark.progress));
    match mark {
        // A mark in the future comes from a wrong clock, and never ends the grace period.
        Some(mark) if mark.marked_ms <= now_ms => {
            let until = mark.marked_ms.saturating_add(grace_s.saturating_mul(1000));
            if now_ms >= until || mutant!(SkipGracePeriod) { Grace::Over } else { Grace::Until(until) }
        }
        Some(mark) => Grace::Until(mark.marked_ms.saturating_add(grace_s.saturating_mul(1000))),
        None => Grace::Unmarked(grace_s),
    }
}
