//! The worker roles, and which events each receives.

use trimtab_events::Event;

/// A kind of worker that receives events. Each role in [`Role::ALL`] has one queue, which its workers share. The roles
/// in [`Role::LANED`] have one queue per lane; see [`crate::Bus::take_lane`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Role {
    /// Receives scan requests and scan shards.
    Scanner,
    /// Receives candidates.
    Decider,
    /// Receives decisions.
    Executor,
    /// Receives outcomes and scan reports.
    Audit,
    /// Receives segments to verify. It has one lane for each log dir that it can read.
    Recovery,
    /// Receives the segment reports for the log dirs whose locks it holds.
    Finisher,
}

impl Role {
    /// The roles with a single queue.
    pub const ALL: [Role; 4] = [Role::Scanner, Role::Decider, Role::Executor, Role::Audit];

    /// The roles with one queue per lane. An event's lane is its target.
    pub const LANED: [Role; 2] = [Role::Recovery, Role::Finisher];

    /// The role's name in subjects, consumers and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Role::Scanner => "scanner",
            Role::Decider => "decider",
            Role::Executor => "executor",
            Role::Audit => "audit",
            Role::Recovery => "recovery",
            Role::Finisher => "finisher",
        }
    }

    /// The role that receives this event, or `None` if its type is unknown.
    pub fn of(event: &Event) -> Option<Role> {
        match &*event.kind {
            "dev.trimtab.scan.request.v1" | "dev.trimtab.scan.shard.v1" => Some(Role::Scanner),
            "dev.trimtab.candidate.ledger.v1"
            | "dev.trimtab.candidate.subscriber.v1"
            | "dev.trimtab.candidate.orphan.v1" => Some(Role::Decider),
            "dev.trimtab.decision.v1" => Some(Role::Executor),
            "dev.trimtab.outcome.v1" | "dev.trimtab.notice.v1" | "dev.trimtab.scan.report.v1" => Some(Role::Audit),
            "dev.trimtab.recovery.outcome.v1" | "dev.trimtab.audit.record.v1" => Some(Role::Audit),
            "dev.trimtab.recovery.segment.v1" => Some(Role::Recovery),
            "dev.trimtab.recovery.report.v1" => Some(Role::Finisher),
            _ => None,
        }
    }
}
