//! Acts as they happen, and recoveries as they go on, for browsers that watch: server-sent events, each made once for all of them.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures::{Stream, StreamExt};
use maud::Markup;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::record::Happened;
use super::{Console, Refusal, pages};

/// Something is sent after this time, so that nothing on the way takes the connection for a dead one.
const SILENCE: Duration = Duration::from_secs(15);
/// How often recoveries are looked at while somebody watches.
const EVERY: Duration = Duration::from_secs(1);

/// Each event `act` holds a row for the table of acts, `approved` how the plan goes that was approved last, `record` how the record is;
/// `missed` says that some acts were left out.
pub(super) async fn live(State(console): State<Arc<Console>>) -> Result<Response, Refusal> {
    let of = (console.records.watch(), console.clone());
    let acts = futures::stream::unfold(of, |(mut acts, console)| async move {
        let told = match acts.recv().await {
            Ok(happened) => happened.told.get_or_init(|| told(&console, &happened)).clone(),
            Err(RecvError::Lagged(looks)) => missed(looks).into(),
            Err(RecvError::Closed) => return None,
        };
        Some((told, (acts, console)))
    });
    sent(&console, acts)
}

/// Each event `recovery` holds what the page of recoveries shows.
pub(super) async fn recovery(State(console): State<Arc<Console>>) -> Result<Response, Refusal> {
    let mut shown = console.recoveries_told.subscribe();
    // What is known already as well: the page may have been made before.
    shown.mark_changed();
    let cards = futures::stream::unfold(shown, |mut shown| async move {
        shown.changed().await.ok()?;
        let told = shown.borrow_and_update().clone();
        Some((told, shown))
    });
    // Nothing is known when nobody watched before.
    sent(&console, cards.filter(|told| std::future::ready(!told.is_empty())))
}

/// Sends events to one more who watches.
fn sent(console: &Console, events: impl Stream<Item = Bytes> + Send + 'static) -> Result<Response, Refusal> {
    let place = console.watchers.clone().try_acquire_owned().map_err(|_| {
        let says = "too many watch already; load the page again to see more";
        Refusal::new(StatusCode::SERVICE_UNAVAILABLE, says)
    })?;
    let events = futures::stream::unfold((Box::pin(events), place), |(mut events, place)| async move {
        let told = match tokio::time::timeout(SILENCE, events.next()).await {
            Ok(told) => told?,
            Err(_) => Bytes::from_static(b":\n\n"),
        };
        Some((Ok::<_, Infallible>(told), (events, place)))
    });
    // Whoever watches does not keep the process from ending.
    let stop = console.parts.stop.clone();
    let events = events.take_until(async move { stop.cancelled().await });
    let headers = [(header::CONTENT_TYPE, "text/event-stream"), (header::CACHE_CONTROL, "no-cache")];
    Ok((headers, Body::from_stream(events)).into_response())
}

/// Follows recoveries while somebody watches, until `stop`.
pub(super) async fn follow_recoveries(console: Arc<Console>, stop: CancellationToken) {
    let told: &watch::Sender<Bytes> = &console.recoveries_told;
    loop {
        tokio::select! { biased; () = stop.cancelled() => return, () = tokio::time::sleep(EVERY) => {} }
        if told.receiver_count() == 0 {
            // Old by the time that somebody watches again.
            told.send_replace(Bytes::new());
            continue;
        }
        // What cannot be read now is what the page says when it is loaded again.
        if let Ok(dirs) = console.recoveries().await {
            let event: Bytes = event("recovery", "", pages::recovery_cards(&dirs)).into();
            told.send_if_modified(|known| {
                let other = *known != event;
                *known = event;
                other
            });
        }
    }
}

/// What happened, once for everybody who watches.
fn told(console: &Console, happened: &Happened) -> Bytes {
    let mut text = if happened.missed > 0 { missed(happened.missed) } else { String::new() };
    for act in &happened.acts {
        let act = console.act_view(act.clone());
        // An act's row is replaced by its next one.
        text.push_str(&event("act", &format!("id: {}\n", pages::row_id(&act)), pages::act_row(&act)));
    }
    if let Some(approved) = console.approved_now(&happened.came) {
        text.push_str(&event("approved", "", pages::approved_card(&approved)));
    }
    text.push_str(&event("record", "", pages::record_says(console)));
    text.into()
}

fn event(name: &str, more: &str, part: Markup) -> String {
    let mut text = format!("event: {name}\n{more}");
    // A line break ends a field: each line is one.
    for line in part.into_string().split(['\n', '\r']) {
        text.push_str(&format!("data: {line}\n"));
    }
    text.push('\n');
    text
}

fn missed(count: u64) -> String {
    format!("event: missed\ndata: {count}\n\n")
}
