//! Server-sent events for actions and recovery progress. Each event is rendered once for all connections.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures::{Stream, StreamExt};
use maud::{Markup, html};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use trimtab_runtime::worker::Failure;

use super::audit_index::{Action, AuditUpdate};
use super::{Console, HttpError, pages};

/// The interval of keep-alive comments, which stop proxies from closing an idle connection.
const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// How often recovery progress is polled while a browser is connected.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Streams audit log updates. The events are `rows` (the latest rows of the actions table), `act` (one row),
/// `approved` (the progress of the last approved plan), `record` (the audit log's status), `missed` (some updates were
/// dropped) and `planned` (the first planning run has ended).
///
/// The stream starts with the current state, because the page was rendered earlier or has lost its connection.
pub(super) async fn live(State(console): State<Arc<Console>>) -> Result<Response, HttpError> {
    // Subscribe first, so that no change falls between the current state and the updates.
    let of = (console.audit_index.subscribe(), console.clone());
    let acts = futures::stream::unfold(of, |(mut acts, console)| async move {
        let rendered = match acts.recv().await {
            Ok(update) if update.has_approval => render_summaries(&console).await.ok()?.into(),
            Ok(update) => update.render_once(&console.parts.target, || render_update(&console, &update)),
            Err(RecvError::Lagged(skipped)) => missed(skipped).into(),
            Err(RecvError::Closed) => return None,
        };
        Some((rendered, (acts, console)))
    });
    let current = render_rows(&console).await? + &render_summaries(&console).await?;
    let planned = console.plan_runner.first_run.clone().cancelled_owned();
    let planned = futures::stream::once(planned).map(|()| Bytes::from_static(b"event: planned\ndata:\n\n"));
    stream_events(&console, futures::stream::iter([current.into()]).chain(futures::stream::select(acts, planned)))
}

/// Renders the `rows` event, unless there is no action.
async fn render_rows(console: &Console) -> Result<String, Failure> {
    let acts = console.acts(None).await?.acts;
    let rows = html! { @for act in &acts { (pages::escape_direction(pages::act_row(console.base(), act))) } };
    Ok(if acts.is_empty() { String::new() } else { render_event("rows", "", rows) })
}

/// Renders the `approved` and `record` events from the index.
async fn render_summaries(console: &Console) -> Result<String, Failure> {
    let approved = console.approved(1).await?.pop();
    let card = approved.map(|approved| pages::approved_card(console.base(), &approved, console.terms));
    let text = card.map(|card| render_event("approved", "", card)).unwrap_or_default();
    Ok(text + &render_event("record", "", pages::audit_log_status(console)))
}

/// Streams `recovery` events, each with the content of the recovery page.
pub(super) async fn recovery(State(console): State<Arc<Console>>) -> Result<Response, HttpError> {
    let mut shown = console.recovery_events.subscribe();
    // Send the current value too: the page may have been rendered before it.
    shown.mark_changed();
    let cards = futures::stream::unfold(shown, |mut shown| async move {
        shown.changed().await.ok()?;
        let rendered = shown.borrow_and_update().clone();
        Some((rendered, shown))
    });
    // The value is empty if no browser was connected before.
    stream_events(&console, cards.filter(|rendered| std::future::ready(!rendered.is_empty())))
}

/// Builds the event stream response for one connection.
fn stream_events(console: &Console, events: impl Stream<Item = Bytes> + Send + 'static) -> Result<Response, HttpError> {
    let permit = console.watchers.clone().try_acquire_owned().map_err(|_| {
        let message = "too many live connections; reload the page to see updates";
        HttpError::new(StatusCode::SERVICE_UNAVAILABLE, message)
    })?;
    let events = futures::stream::unfold((Box::pin(events), permit), |(mut events, permit)| async move {
        let rendered = match tokio::time::timeout(KEEP_ALIVE, events.next()).await {
            Ok(rendered) => rendered?,
            Err(_) => Bytes::from_static(b":\n\n"),
        };
        Some((Ok::<_, Infallible>(rendered), (events, permit)))
    });
    // An open connection must not delay shutdown.
    let stop = console.parts.stop.clone();
    let events = events.take_until(async move { stop.cancelled().await });
    let headers = [(header::CONTENT_TYPE, "text/event-stream"), (header::CACHE_CONTROL, "no-cache")];
    Ok((headers, Body::from_stream(events)).into_response())
}

/// Polls recovery progress while a browser is connected, until `stop` is cancelled.
pub(super) async fn follow_recoveries(console: Arc<Console>, stop: CancellationToken) {
    let rendered: &watch::Sender<Bytes> = &console.recovery_events;
    loop {
        tokio::select! { biased; () = stop.cancelled() => return, () = tokio::time::sleep(POLL_INTERVAL) => {} }
        if rendered.receiver_count() == 0 {
            // The value would be stale when the next browser connects.
            rendered.send_replace(Bytes::new());
            continue;
        }
        // Ignore read errors here; reloading the page shows them.
        if let Ok(dirs) = console.recoveries().await {
            let event: Bytes = render_event("recovery", "", pages::recovery_cards(console.base(), &dirs)).into();
            rendered.send_if_modified(|known| {
                let other = *known != event;
                *known = event;
                other
            });
        }
    }
}

/// Renders the events for one audit log update.
fn render_update(console: &Console, update: &AuditUpdate) -> Bytes {
    let mut text = if update.missed > 0 { missed(update.missed) } else { String::new() };
    let is_shown = |act: &&Action| console.filter.as_ref().is_none_or(|filter| filter.target == act.target);
    for act in update.acts.iter().filter(is_shown) {
        let act = console.act_view(act.clone());
        // A later row with the same ID replaces this one.
        let id = format!("id: {}\n", pages::row_id(&act));
        text.push_str(&render_event("act", &id, pages::escape_direction(pages::act_row(console.base(), &act))));
    }
    if let Some(approved) = console.approved_now(&update.outcomes) {
        text.push_str(&render_event("approved", "", pages::approved_card(console.base(), &approved, console.terms)));
    }
    text.push_str(&render_event("record", "", pages::audit_log_status(console)));
    text.into()
}

fn render_event(name: &str, more: &str, part: Markup) -> String {
    let mut text = format!("event: {name}\n{more}");
    // A line break ends an SSE field, so each line needs its own `data` field.
    for line in part.into_string().split(['\n', '\r']) {
        text.push_str(&format!("data: {line}\n"));
    }
    text.push('\n');
    text
}

fn missed(count: u64) -> String {
    format!("event: missed\ndata: {count}\n\n")
}
