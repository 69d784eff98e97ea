//! Takes scan requests and shards from the bus.

use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use trimtab_bus::Role;
use trimtab_events::{Body, Event};
use trimtab_runtime::worker::{Failure, Publisher, Worker};
use trimtab_target_api::Class;

use crate::scanner::Scanner;

impl Worker for Scanner {
    fn role(&self) -> Role {
        Role::Scanner
    }

    /// A scan can be resumed, so shutdown need not wait for it.
    fn grace(&self) -> std::time::Duration {
        Duration::from_secs(1)
    }

    fn handle<'a>(
        &'a self,
        event: &'a Event,
        body: Body,
        publisher: &'a Publisher,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        async move {
            if event.target != self.parts.target {
                let why = format!(
                    "this scanner reads {:?}, but the event is for {:?}; run `trimtab scan` with the matching \
                         --system, or with the scanner's --config",
                    self.parts.target, event.target
                );
                return Err(Failure::new(Class::Invalid, why));
            }
            match body {
                Body::ScanRequest(request) => {
                    let handled = self.handle_request(event, &request, publisher).await;
                    if matches!(handled, Err(Failure::Failed { .. })) {
                        self.parts.metrics.scans.add(1, &["failed"]);
                    }
                    handled
                }
                Body::ScanShard(shard) => self.handle_shard(event, &shard, publisher).await,
                _ => Err(Failure::new(Class::Invalid, "a scanner accepts only scan requests and shards")),
            }
        }
        .inspect(|handled| {
            if matches!(handled, Err(Failure::Failed { class: Class::Transient, .. })) {
                self.event_failed.notify_one();
            }
        })
        .boxed()
    }
}
