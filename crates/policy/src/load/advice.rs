//! Tells the operator how to make Pulsar honour a hold.

use trimtab_events::internal::load::LoadFacts;
use trimtab_events::{LedgerCandidate, Reason};

use super::threats;
use crate::context::Context;
use crate::policy::Policy;
use crate::rules::exclude::reason;

/// The reason for the plan item of a held topic, unless Pulsar's policies keep the held data.
pub fn describe(topic: &LedgerCandidate, facts: &LoadFacts, policy: &Policy, context: &Context<'_>) -> Option<Reason> {
    threats(topic, facts, policy, context).first().map(|threat| reason("unsecured", threat.to_string()))
}
