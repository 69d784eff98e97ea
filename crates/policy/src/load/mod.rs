//! Decides whether a Pulsar namespace may be woken and a topic loaded.
//!
//! A broker applies all of its policies to a loaded topic. [`may_load`] allows a load only if everything that is set is
//! known to be harmless, or has effects that reach no kept data. Scans, actions and undo all call it.

pub mod advice;
pub(crate) mod causes;
mod check;
mod effects;
mod kept;
mod unmodelled;
mod wake;

use trimtab_events::internal::load::{LoadEffects, LoadFacts, OwnPolicies, WakeFacts};
use trimtab_events::internal::units::show_size;
use trimtab_events::{Decision, LedgerCandidate, Loaded, Reason, TopicClass, TopicState, Verdict};

pub use self::advice::describe as describe_threats;
pub use self::causes::Cause;
pub use self::check::check_load;
pub use self::effects::describe as describe_effects;
pub use self::kept::{Threat, is_held, threats};
pub use self::wake::{consent_warning, exposes_all_topics, is_namespace_held, needs_topics};
use crate::context::Context;
use crate::policy::Policy;
use crate::rules::exclude::{Ruled, reason};
pub use crate::unevaluated::NOT_WOKEN;

/// The reason code of a topic that is not known to be harmless to load.
pub const UNSAFE_LOAD: &str = "unsafe-load";

/// The input of such a reason that has its message without the topic's size, so that topics can be grouped by it.
pub const SHARED_CAUSE: &str = "cause";

fn refuse<T>(message: String) -> Result<T, Ruled> {
    Err((Verdict::Report, reason(UNSAFE_LOAD, message)))
}

/// A request that loads a topic.
#[derive(Clone, Copy)]
pub struct Load<'a> {
    /// The topic.
    pub topic: &'a LedgerCandidate,
    /// As [`LoadFacts::own`].
    pub own: Option<&'a OwnPolicies>,
    /// The action, whose own deletions are no side effects. `None` for an undo or a clean-up.
    pub action: Option<&'a Decision>,
}

/// Decides whether brokers may be asked about the topics of a namespace and, with `load`, whether that topic may be
/// loaded. Returns what a broker may then remove by itself.
///
/// # Errors
/// The verdict that replaces the action.
pub fn may_load(
    wake: &WakeFacts,
    load: Option<Load<'_>>,
    policy: &Policy,
    context: &Context<'_>,
) -> Result<LoadEffects, Ruled> {
    wake::check_namespace(wake, policy, context)?;
    // A broker already applies its policies to a loaded topic.
    let Some(load) = load.filter(|load| load.topic.loaded != Loaded::Yes) else { return Ok(LoadEffects::default()) };
    let facts = LoadFacts { namespace: wake.namespace.clone(), own: load.own.cloned() };
    unmodelled::check_topic(load.topic, &facts, policy, context)?;
    effects::predict(load, &facts, policy, context)
}

/// Adds the effects of loading to an action, or replaces the action with its refusal. `refusal` is what
/// [`may_load`] returned for the namespace, whose topics are not judged again for each action.
pub fn admit(
    decision: &mut Decision,
    topic: &LedgerCandidate,
    wake: &WakeFacts,
    refusal: Option<&Ruled>,
    own: Option<&OwnPolicies>,
    policy: &Policy,
    context: &Context<'_>,
) {
    let (wake, load) =
        (WakeFacts { topics: Some([].into()), ..wake.clone() }, Load { topic, own, action: Some(decision) });
    match refusal.cloned().map_or_else(|| may_load(&wake, Some(load), policy, context), Err) {
        // A mark loads nothing, but must not announce an action that would be refused.
        Ok(effects) if effects == LoadEffects::default() || decision.verdict == Verdict::Mark => {}
        Ok(effects) => decision.reasons.push(effects.to_reason(effects::describe(&effects))),
        Err((verdict, why)) => {
            let size = format!("the {} would free {}", decision.verdict, show_size(decision.bytes));
            withdraw(decision, verdict, vec![with_size(why, &size)]);
        }
    }
}

/// Replaces the decision on a topic that was not read because its namespace must not be woken.
pub fn explain_unread(
    decision: &mut Decision,
    topic: &LedgerCandidate,
    why: &Reason,
    policy: &Policy,
    context: &Context<'_>,
) {
    match policy.protected(context.target, topic, context.now_ms) {
        _ if topic.class != TopicClass::User => {}
        Some(held) if !topic.ledgers.is_not_read() => withdraw(decision, Verdict::Keep, vec![held]),
        Some(held) => {
            let message = format!("{}; its size is unknown, because its namespace was not woken", held.says);
            withdraw(decision, Verdict::Keep, vec![Reason { says: message, ..held }]);
        }
        None => withdraw(decision, Verdict::Report, vec![reason(NOT_WOKEN, why.says.clone())]),
    }
}

/// Reports a topic whose namespace no longer lists this cluster, whether or not any of its data is due.
pub fn report_left_over(decision: &mut Decision, topic: &LedgerCandidate, why: &Reason) {
    let is_kept = crate::protection_of(decision.verdict, &decision.reasons).is_some();
    if topic.class == TopicClass::User && topic.ledgers.present().is_some() && !is_kept {
        let size = format!("the topic has at least {}", show_size(TopicState::of_topic(topic).bytes));
        withdraw(decision, Verdict::Report, vec![with_size(reason(UNSAFE_LOAD, &why.says), &size)]);
    }
}

fn with_size(mut why: Reason, size: &str) -> Reason {
    if why.rule == UNSAFE_LOAD {
        why.inputs.insert(SHARED_CAUSE.into(), why.says.clone().into());
    }
    Reason { says: format!("{} ({size})", why.says), ..why }
}

fn withdraw(decision: &mut Decision, verdict: Verdict, reasons: Vec<Reason>) {
    (decision.verdict, decision.reasons, decision.bytes) = (verdict, reasons, 0);
    (decision.ledgers, decision.dropped_by_load, decision.offloaded_copies) = Default::default();
    (decision.expire, decision.consume, decision.revisit_ms) = Default::default();
}

/// A policy with further exclusions, such as those of an action's scan.
///
/// # Errors
/// If an exclusion is malformed.
pub fn with_more_exclusions(policy: &Policy, mut more: Vec<String>) -> Result<Policy, crate::PolicyError> {
    if more.is_empty() {
        return Ok(policy.clone());
    }
    more.extend(policy.exclusions.entries().iter().map(|(pattern, ())| pattern.text().to_owned()));
    policy.with_exclusions(&more)
}
