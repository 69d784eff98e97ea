//! The event loop of all workers: validate an event, open a span, handle the event, publish the results, then
//! acknowledge. A failed event is retried or dead-lettered, depending on the class of the error.
//!
//! Workers never access the bus, sleep or retry on their own. An event is acknowledged only after all its results are
//! stored.
//!
//! Every `select!` here and in the in-process bus is `biased`, so that a simulation on a virtual clock is
//! deterministic.

mod consumer;
mod delivery;
mod failure;
mod failure_counts;
mod idle;
mod publisher;

use std::time::Duration;

use futures::future::BoxFuture;
use trimtab_bus::Role;
use trimtab_events::internal::Message;
use trimtab_events::{Body, Event};
use trimtab_target_api::Class;
use trimtab_target_api::internal::response_timeout;

pub use self::consumer::run;
pub use self::failure::Failure;
pub use self::publisher::Publisher;
use crate::retry::Delays;
use crate::timers;

#[allow(deprecated, reason = "released name")]
pub use crate::compat::{Out, short};

/// The event handler of one role.
pub trait Worker: Send + Sync + 'static {
    /// The role whose queue the worker consumes.
    fn role(&self) -> Role;

    /// The lane that the worker consumes, if its role has lanes.
    fn lane(&self) -> Option<&str> {
        None
    }

    /// Whether the worker can accept an event now. Called before each fetch, and may first complete unfinished work.
    fn ready<'a>(&'a self, _publisher: &'a Publisher) -> BoxFuture<'a, bool> {
        Box::pin(futures::future::ready(true))
    }

    /// How long running handlers may continue after shutdown starts. They are then cancelled, and their events are
    /// redelivered.
    fn grace(&self) -> Duration {
        response_timeout(Duration::from_secs(25))
    }

    /// Handles one validated event.
    fn handle<'a>(
        &'a self,
        event: &'a Event,
        body: Body,
        publisher: &'a Publisher,
    ) -> BoxFuture<'a, Result<(), Failure>>;

    /// [`Worker::handle`] for events of every version. Unsupported outside trimtab.
    #[doc(hidden)]
    fn handle_message<'a>(
        &'a self,
        event: &'a Event,
        message: Message,
        publisher: &'a Publisher,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        let Message::V1(body) = message else {
            let why = format!("the {} does not handle events of type {:?}", self.role().name(), event.kind);
            return Box::pin(futures::future::err(Failure::new(Class::Invalid, why)));
        };
        self.handle(event, body, publisher)
    }
}

/// The settings of [`run`].
#[derive(Debug, Clone)]
pub struct LoopOptions {
    /// The number of events that are handled concurrently.
    pub at_once: usize,
    /// Failures in this process after which an event is dead-lettered. Deferrals do not count.
    pub tries: u64,
    /// The interval of the heartbeats that tell the bus that an event is still being handled.
    pub working_every: Duration,
    /// The delays between attempts.
    pub delays: Delays,
    /// Cancels the stop token, and so ends the process, once the queue has been empty for this long.
    pub exit_when_idle: Option<Duration>,
}

impl Default for LoopOptions {
    fn default() -> Self {
        LoopOptions {
            at_once: 8,
            tries: 10,
            working_every: timers::scaled(Duration::from_secs(20)),
            delays: Delays::default(),
            exit_when_idle: None,
        }
    }
}

/// How often a worker that is not ready is polled.
const READY_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// An event type without the common prefix and version suffix.
pub fn short_event_type(kind: &str) -> &str {
    kind.strip_prefix("dev.trimtab.").and_then(|rest| rest.strip_suffix(".v1")).unwrap_or(kind)
}

/// The `source` attribute of a worker's events: `/trimtab/<role>/<instance>`.
pub fn source(role: &str, instance: &str) -> String {
    format!("/trimtab/{role}/{instance}")
}
