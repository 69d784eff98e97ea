//! Collects the changes that the target's watches report.

use std::sync::Arc;

use parking_lot::Mutex;
use trimtab_target_api::{Change, Changes};

use super::pending::PendingScans;

/// The changes that the watches have reported.
#[derive(Default)]
pub(super) struct ReceivedChanges {
    pub(super) pending: PendingScans,
    pub(super) changes: u64,
    /// Why the watches ended, which means that changes may have been missed.
    pub(super) missed: Option<String>,
}

/// Collects changes until the watches end. Runs as its own task, so that a busy follower does not delay it.
pub(super) async fn collect_changes(mut changes: Box<dyn Changes>, received: Arc<Mutex<ReceivedChanges>>) {
    loop {
        let change = changes.next().await;
        let mut received = received.lock();
        received.changes += 1;
        match change {
            Change::Topic { shard, subject } => received.pending.add_topic(shard, subject),
            Change::Group { shard, subject } => received.pending.add_group(shard, subject),
            Change::Shard(shard) => received.pending.add_shard(shard),
            Change::Missed(why) => {
                received.changes -= 1;
                received.missed = Some(why);
                return;
            }
        }
    }
}
