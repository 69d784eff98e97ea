//! Handles one delivered event and reports the result to the bus.

use std::sync::Arc;

use tracing::{Instrument, Span, debug, error, field, info_span, warn};
use trimtab_bus::{BusError, Delivery, Role};
use trimtab_events::Event;
use trimtab_events::internal::Message;
use trimtab_target_api::Class;

use super::failure_counts::FailureCounts;
use super::{Failure, LoopOptions, Publisher, Worker, short_event_type};
use crate::metrics::Metrics;
use crate::telemetry;

/// Handles one delivery, then acknowledges, requeues or dead-letters it.
pub(super) struct DeliveryHandler {
    pub(super) failures: FailureCounts,
    pub(super) worker: Arc<dyn Worker>,
    pub(super) publisher: Publisher,
    pub(super) options: LoopOptions,
    pub(super) metrics: Arc<Metrics>,
}

impl DeliveryHandler {
    pub(super) async fn handle(&self, delivery: Delivery) {
        let role = self.worker.role().name();
        let Delivery { event, tries, settle } = delivery;
        let started = tokio::time::Instant::now();
        let mut span = Span::none();
        let (result, settled) = match event {
            Err(malformed) => ("malformed", self.dead_letter(settle, format!("not an event: {}", malformed.why)).await),
            Ok(event) => match event.message() {
                Err(e) => ("invalid", self.dead_letter(settle, e.to_string()).await),
                Ok(message) => {
                    span = process_span(role, &event, tries);
                    let handled =
                        self.run_with_heartbeats(&event, message, settle.as_ref()).instrument(span.clone()).await;
                    self.settle(handled, &event, settle).instrument(span.clone()).await
                }
            },
        };
        // Recorded inside the span, so that the exemplar links the metric to the event's trace.
        span.in_scope(|| {
            self.metrics.events.add(1, &[role, result]);
            self.metrics.handle.record(started.elapsed().as_secs_f64(), &[role]);
        });
        if let Err(e) = settled {
            // The event is redelivered, and the handler then finds that the work is done.
            warn!(role, error = %e, "cannot report the result of an event to the bus; the event will be redelivered");
        }
    }

    /// Runs the handler and sends heartbeats to the bus meanwhile.
    async fn run_with_heartbeats(
        &self,
        event: &Event,
        message: Message,
        settle: &dyn trimtab_bus::Settle,
    ) -> Result<(), Failure> {
        let mut work = self.worker.handle_message(event, message, &self.publisher);
        loop {
            tokio::select! {
                // The handler comes first, so that one that completes immediately sets no timer.
                biased;
                handled = &mut work => return handled,
                () = tokio::time::sleep(self.options.working_every) => {
                    if let Err(e) = settle.working().await {
                        warn!(event = event.id, error = %e, "cannot send the heartbeat of a running event to the bus");
                    }
                }
            }
        }
    }

    async fn settle(
        &self,
        handled: Result<(), Failure>,
        event: &Event,
        settle: Box<dyn trimtab_bus::Settle>,
    ) -> (&'static str, Result<(), BusError>) {
        let tries = self.failures.record(event, &handled, self.options.tries);
        match handled {
            Ok(()) => ("done", settle.done().await),
            Err(Failure::Later { after, why }) => {
                debug!(event = event.id, why, "event deferred");
                ("later", settle.again(after).await)
            }
            Err(Failure::Failed { class: Class::Transient, why }) if tries < self.options.tries => {
                let delay = self.options.delays.after(tries);
                warn!(
                    event = event.id,
                    subject = event.subject,
                    tries,
                    delay_ms = delay.as_millis(),
                    error = why,
                    "event failed; retrying"
                );
                Span::current().record("otel.status_code", "ERROR");
                ("again", settle.again(delay).await)
            }
            Err(Failure::Failed { class: Class::Gone, why }) => {
                debug!(event = event.id, subject = event.subject, why, "event dropped: its resource no longer exists");
                ("gone", settle.done().await)
            }
            Err(Failure::Failed { class, why }) => {
                error!(
                    event = event.id,
                    subject = event.subject,
                    tries,
                    ?class,
                    error = why,
                    "event failed; dead-lettering it"
                );
                Span::current().record("otel.status_code", "ERROR");
                ("dead", self.dead_letter(settle, why).await)
            }
        }
    }

    async fn dead_letter(&self, settle: Box<dyn trimtab_bus::Settle>, why: String) -> Result<(), BusError> {
        self.metrics.dead.add(1, &[self.worker.role().name()]);
        settle.dead(why).await
    }
}

/// The span for handling one event, a child of the span that published it.
fn process_span(role: &'static str, event: &Event, tries: u64) -> Span {
    macro_rules! span_with {
        ($($fields:tt)*) => {
            info_span!(
                "process",
                otel.name = format!("process {}", short_event_type(&event.kind)),
                otel.kind = "consumer",
                otel.status_code = field::Empty,
                messaging.system = "trimtab",
                messaging.operation.type = "process",
                messaging.operation.name = "process",
                messaging.destination.template = short_event_type(&event.kind),
                messaging.message.id = event.id,
                trimtab.role = role,
                trimtab.subject = event.subject,
                trimtab.tries = tries,
                $($fields)*
            )
        };
    }
    // A target traces its reads only below a span that declares this field.
    let span = if role == Role::Executor.name() { span_with!(trimtab.decision = event.id) } else { span_with!() };
    telemetry::follow(&span, &event.trace());
    span
}
