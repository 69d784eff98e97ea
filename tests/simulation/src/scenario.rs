//! Situations that the seeds must produce for the invariants to mean anything.

/// A situation that occurred in a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scenario {
    /// An action ran on a partition of a partitioned topic.
    ActionOnPartition,
    /// One protection covered all partitions of a topic.
    PartitionedTopicProtected,
    /// An action ran on a resource whose protection had been in force and had expired.
    ActionAfterProtectionExpired,
    /// An action of a stopped scan ran.
    ApprovedActionRan,
    /// An action ran within the allowance.
    TriggeredActionRan,
}

impl Scenario {
    /// Every scenario.
    pub const ALL: [Scenario; 5] = [
        Scenario::ActionOnPartition,
        Scenario::PartitionedTopicProtected,
        Scenario::ActionAfterProtectionExpired,
        Scenario::ApprovedActionRan,
        Scenario::TriggeredActionRan,
    ];
}
