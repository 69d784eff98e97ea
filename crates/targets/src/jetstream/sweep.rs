//! Removes the messages that a [large deletion](trimtab_events::internal::large_deletion) leaves in a stream.
//!
//! This follows the deletion, so the consumer is either untouched or gone. A reset before a deletion that is then
//! refused or interrupted would leave a failed action that has discarded messages.

use serde_json::{Map, json};
use trimtab_events::subjects::overlap;
use trimtab_events::{JetStreamConsumer, JetStreamStream};
use trimtab_target_api::{Class, Result, TargetError};

use super::admin::ConsumerAdmin;

/// After this time the server deletes the sweeper of an interrupted action. It outlasts the measurement.
const EXPIRY_MINUTES: u64 = 2;

/// A temporary consumer at the end of the stream. Its reset makes the server check each earlier message of its
/// subjects, and remove those that no consumer needs.
pub(super) struct Sweeper {
    name: String,
    next: u64,
}

impl Sweeper {
    pub(super) async fn create(
        admin: &ConsumerAdmin<'_>,
        stream: &JetStreamStream,
        deleted: &JetStreamConsumer,
    ) -> Result<Sweeper> {
        let (name, next) = (format!("trimtab-sweep-{}", deleted.created_ns), stream.last.saturating_add(1));
        let config = [
            // A durable consumer has a replica on the stream's leader, which does the removal.
            ("durable_name", json!(name)),
            ("ack_policy", json!("explicit")),
            ("deliver_policy", json!("by_start_sequence")),
            ("opt_start_seq", json!(next)),
            ("filter_subjects", json!(deleted.filters)),
            ("inactive_threshold", json!(EXPIRY_MINUTES * 60_000_000_000)),
        ];
        admin.limiter.acquire_many(3).await;
        admin.create(&name, &Map::from_iter(config.map(|(key, value)| (key.to_owned(), value)))).await?;
        Ok(Sweeper { name, next })
    }

    pub(super) async fn reset(&self, admin: &ConsumerAdmin<'_>) -> Result<()> {
        admin.reset(&self.name, self.next, None).await
    }

    /// Returns a note if the sweeper remains.
    pub(super) async fn delete(self, admin: &ConsumerAdmin<'_>) -> Option<String> {
        let e = admin.delete(&self.name, None).await.err()?;
        Some(format!("the temporary consumer {} stays for up to {EXPIRY_MINUTES} minutes: {e}", self.name))
    }
}

/// Purges the subjects of a deleted consumer up to `end`.
///
/// # Errors
/// Also if a reader has stopped the purge earlier.
pub(super) async fn purge(
    admin: &ConsumerAdmin<'_>,
    before: &JetStreamStream,
    deleted: &JetStreamConsumer,
    end: u64,
) -> Result<()> {
    let refused = |why: String| TargetError::new(Class::Refused, "purging it", why);
    let mut result = Ok(());
    for index in 0..deleted.filters.len().max(1) {
        admin.limiter.acquire_many(2).await;
        let (mut stream, readers) = admin.readers().await?;
        stream.consumers = readers.iter().map(|(_, state)| state.clone()).collect();
        let one =
            JetStreamConsumer { filters: deleted.filters.get(index).cloned().into_iter().collect(), ..deleted.clone() };
        let (filter, mut to) = (stream.purge_filter(&one), end);
        for (reader, state) in &readers {
            let floor = match state.present() {
                Some(state) if state.needs() && overlap(&state.filters, filter) => state.floor,
                Some(_) => continue,
                None => 0,
            };
            if floor < to {
                to = floor;
                result = Err(refused(format!("{:?} needs messages after sequence {floor}", reader.name)));
            }
        }
        if admin.stream_info().await?.created_ns != before.created_ns {
            return Err(refused("the stream was recreated".to_owned()));
        }
        if to >= stream.first {
            admin.purge(to + 1, filter.first().map(String::as_str), None).await?;
        }
    }
    result
}
