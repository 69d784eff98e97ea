//! The write side of a target: executing and undoing actions.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures::future::BoxFuture;
use trimtab_events::internal::load::LoadFacts;
use trimtab_events::{Candidate, Decision, LedgerCandidate, Position, TopicState, Verdict};

use crate::error::{Class, Result, TargetError};
use crate::finding::Finding;
use crate::internal::last_check::LastCheck;
use crate::internal::loading::Loading;

/// Whether the target may be modified.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Mode {
    /// Only read the target.
    #[default]
    DryRun,
    /// Execute actions.
    Apply,
}

/// Proof that actions are allowed. It can be created only in [`Mode::Apply`], so a dry run cannot call an action.
#[derive(Debug)]
pub struct Permit(pub(crate) Option<AssertUnwindSafe<Arc<LastCheck>>>);

impl Permit {
    /// Returns a permit in [`Mode::Apply`], and `None` in a dry run.
    pub fn for_mode(mode: Mode) -> Option<Permit> {
        (mode == Mode::Apply).then_some(Permit(None))
    }
}

/// The effect of an action, according to the target's responses. The executor reads the target again to verify it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Effect {
    /// Why nothing was done, if the state that the decision assumed has changed.
    pub skipped: Option<Skipped>,
    /// The metadata did not confirm the action before the timeout. The outcome is pending, not failed.
    pub pending: bool,
    /// Whether the topic was unloaded afterwards.
    pub unloaded: bool,
    /// The position that the action tried to move the subscriber to: the decided one, or an earlier one that a note
    /// explains.
    pub aim: Option<Position>,
    /// The subscriber's position after the action, if known. Individual acknowledgements can put it beyond `aim`.
    pub left_at: Option<Position>,
    /// The server's position for a subscriber that was not moved because that position is ahead of the metadata. The
    /// subscriber consumed at some time before this action. The same position in a later action means that it has
    /// consumed nothing since.
    pub stood_at: Option<u64>,
    /// The freed bytes, if the action can measure them more precisely than the reads before and after it.
    pub freed_bytes: Option<i64>,
    /// Notes for the operator.
    pub notes: Vec<String>,
}

/// Why an action was not executed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Skipped {
    /// The reason code in the outcome, such as `online`, `gone` or `changed`.
    pub rule: &'static str,
    /// The human-readable message.
    pub says: String,
    /// Whether the cause is activity of the subscriber.
    pub alive: bool,
}

/// Writes evidence to the audit log during an action.
pub trait Record: Send + Sync {
    /// Records evidence that the action is about to erase, or that an undo needs. The evidence is on disk when this
    /// returns. On an error, the action must not continue.
    fn record(&self, evidence: serde_json::Value) -> BoxFuture<'_, Result<()>>;
}

/// An action to undo, as read from the audit log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Undo {
    /// The decision that was executed.
    pub decision: Decision,
    /// The state before the action.
    pub before: Option<TopicState>,
    /// The state right after the action.
    pub after: Option<TopicState>,
    /// The evidence that the action recorded, in order.
    pub evidence: Vec<serde_json::Value>,
}

impl Undo {
    /// The error for an action that the target cannot undo.
    pub fn impossible(&self) -> TargetError {
        let Decision { verdict, subject, .. } = &self.decision;
        let why = match verdict {
            Verdict::Consume => "the server cannot move a subscriber back",
            Verdict::DeleteSubscription => "the subscription and its position are deleted",
            Verdict::Mark => "a mark does not change the subscriber; use `trimtab protect` to prevent the action",
            _ => "the freed data is permanently deleted",
        };
        TargetError::new(Class::Invalid, format!("undoing {verdict} on {subject}"), why)
    }
}

impl Skipped {
    /// Reason code: the server did not confirm what the decision assumes.
    pub const UNCONFIRMED: &str = "unconfirmed";
    /// Reason code: the action could make a broker load a topic that must stay unloaded.
    pub const PRELOAD: &str = "preload";
    /// Reason code: new ledgers get lower ids than existing ones, so no topic may be loaded.
    pub const LEDGER_IDS: &str = "ledger-ids";
}

/// Returns why a topic must not be loaded as a side effect of an action, or `None` if it may be.
pub type LoadGuard<'a> = &'a (dyn Fn(&LedgerCandidate) -> Option<String> + Send + Sync);

/// What the server reported before an action.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Confirmation {
    /// The answers, for the audit log. Null if nothing was asked.
    pub answers: serde_json::Value,
    /// Why the action must not run.
    pub refusal: Option<Skipped>,
    /// How the answers differ from the metadata or the configuration.
    pub differences: Vec<String>,
    /// What the confirmation caused, for the outcome.
    pub side_effects: Vec<String>,
    /// The policies that decide whether the topic may be loaded. Unsupported outside trimtab.
    #[doc(hidden)]
    pub load: Option<LoadFacts>,
}

/// Executes decisions through the server that owns the resource.
pub trait Act: Send + Sync {
    /// Asks the server to confirm what a decision assumes, and corrects `seen` with its answers. The caller must decide
    /// again before it calls [`Act::act`].
    fn confirm<'a>(
        &'a self,
        _decision: &'a Decision,
        _seen: &'a mut Candidate,
        _guard: LoadGuard<'a>,
        _record: &'a dyn Record,
        _permit: &'a Permit,
    ) -> BoxFuture<'a, Result<Confirmation>> {
        Box::pin(futures::future::ready(Ok(Confirmation::default())))
    }

    /// Executes one decision, which the caller has just checked against `seen`. Returns when the metadata confirms the
    /// effect, or after a timeout.
    fn act<'a>(
        &'a self,
        decision: &'a Decision,
        seen: &'a Candidate,
        record: &'a dyn Record,
        permit: &'a Permit,
    ) -> BoxFuture<'a, Result<Effect>>;

    /// Cleans up the side effects of an interrupted action. For Pulsar, this unloads the topic. Called after a restart
    /// if `seen` shows such a side effect. Most actions have none.
    fn tidy<'a>(
        &'a self,
        _decision: &'a Decision,
        _seen: &'a Candidate,
        _permit: &'a Permit,
    ) -> BoxFuture<'a, Result<Effect>> {
        Box::pin(futures::future::ready(Ok(Effect::default())))
    }

    /// How to decide and undo the loading of topics. Unsupported outside trimtab.
    #[doc(hidden)]
    fn loading(&self) -> Option<&dyn Loading> {
        None
    }

    /// Fails while the target rejects the credentials.
    fn check_credentials(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(futures::future::ready(Ok(())))
    }

    /// Checks that the servers are reachable and accept the credentials, for `trimtab doctor`. Changes nothing.
    fn examine(&self) -> BoxFuture<'_, Vec<Finding>> {
        Box::pin(futures::future::ready(Vec::new()))
    }

    /// Undoes an action if the data that this needs still exists. Most actions cannot be undone.
    fn undo<'a>(
        &'a self,
        undo: &'a Undo,
        _record: &'a dyn Record,
        _permit: &'a Permit,
    ) -> BoxFuture<'a, Result<Effect>> {
        Box::pin(futures::future::ready(Err(undo.impossible())))
    }
}
