//! Publishes audit records, also for commands that use only the store and set up no streams.

use futures::future::BoxFuture;
use trimtab_events::Event;

use super::connect::REQUEST_TIMEOUT;
use super::link::{Link, is_absent};
use super::publish::{Attempt, PublishWindow, headers_of, publish_with_retry, subject_of};
use super::streams::stream_of;
use super::{JetStream, KvStore, NatsSettings, ensure};
use crate::internal::RecordSink;
use crate::{BusError, Result, validate};

/// A [`RecordSink`] on the results stream.
pub struct NatsRecords {
    link: Link,
    /// The store creates its own buckets, so the server may have no pipeline.
    may_lack_stream: bool,
}

impl NatsRecords {
    /// Uses the connection of a bus.
    pub fn of(bus: &JetStream) -> NatsRecords {
        NatsRecords { link: bus.link.clone(), may_lack_stream: false }
    }

    /// [`KvStore::connect_with`], with a sink on the same connection.
    pub async fn connect_with_store(settings: &NatsSettings) -> Result<(NatsRecords, KvStore)> {
        let link = Link::connect(settings).await?;
        let store = KvStore::over(link.clone(), settings);
        Ok((NatsRecords { link, may_lack_stream: settings.options.create }, store))
    }

    async fn lacks(&self, stream: &str) -> bool {
        let info = tokio::time::timeout(REQUEST_TIMEOUT, ensure::stream_info(&self.link, stream)).await;
        matches!(info, Ok(Ok(Err(error))) if is_absent(&error))
    }
}

impl RecordSink for NatsRecords {
    fn send<'a>(&'a self, event: &'a Event) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let role = validate::event(event)?;
            let (stream, subject) = (stream_of(role), subject_of(role, event, 0));
            let payload = event.to_bytes().map_err(|e| BusError::Unfit { id: event.id.clone(), why: e.to_string() })?;
            let headers = || headers_of(role, event, None, 0, None);
            if self.may_lack_stream {
                match self.link.attempt(&subject, headers(), payload.clone().into()).await {
                    Attempt::Stored { .. } => return Ok(()),
                    Attempt::Transient(_) if self.lacks(stream).await => return Ok(()),
                    _ => {}
                }
            }
            let window = PublishWindow::new(1);
            publish_with_retry(&self.link, &window, stream, &subject, headers, payload.into(), REQUEST_TIMEOUT).await?;
            Ok(())
        })
    }
}
