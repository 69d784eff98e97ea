//! The output side of a worker.

use std::sync::Arc;

use trimtab_bus::{Bus, Published};
use trimtab_events::internal::Message;
use trimtab_events::{Body, Event};

use super::{Failure, Worker};

/// Publishes a worker's output events.
#[derive(Clone)]
pub struct Publisher {
    bus: Arc<dyn Bus>,
    /// If set, notices go straight to this worker and nothing is published.
    audit: Option<Arc<dyn Worker>>,
}

impl Publisher {
    /// Creates a publisher for `bus`.
    pub fn new(bus: Arc<dyn Bus>) -> Publisher {
        Publisher { bus, audit: None }
    }

    /// For a command that exits after its actions: delivers each notice to `audit` before the action continues.
    /// Outcomes are not published, since the executor has written them to the audit log and no other process trusts
    /// its key.
    pub fn delivering_to(self, audit: Arc<dyn Worker>) -> Publisher {
        Publisher { audit: Some(audit), ..self }
    }

    /// Publishes an event and waits until it is stored.
    ///
    /// # Errors
    /// If the event cannot be stored.
    pub async fn emit(&self, event: &Event) -> Result<Published, Failure> {
        let Some(audit) = &self.audit else { return Ok(self.bus.publish(event).await?) };
        if let Message::V1(notice @ Body::Notice(_)) = event.message()? {
            audit.handle(event, notice, self).await?;
        }
        Ok(Published::Stored)
    }

    /// Publishes independent events and waits until all are stored.
    ///
    /// # Errors
    /// If any event cannot be stored. The others may have been stored.
    pub async fn emit_all(&self, events: &[Event]) -> Result<Vec<Published>, Failure> {
        Ok(self.bus.publish_all(events).await.into_iter().collect::<Result<_, _>>()?)
    }
}
