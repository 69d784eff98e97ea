//! Matches publish acknowledgements to their publishers, with one subscription per connection.
//!
//! `async-nats` can do this too, but it generates a unique inbox, sets two timers and parses the reply twice for each
//! publish. That takes more CPU time than making the decision that is published.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_nats::{Client, Message, StatusCode, Subscriber};
use futures::StreamExt;
use serde::Deserialize;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::link::ApiError;

/// The server's reply to one publish.
#[derive(Debug)]
pub(super) enum PublishAck {
    /// The message is in the stream.
    Stored {
        /// The message's stream sequence.
        sequence: u64,
        /// An earlier publish had already stored the message.
        duplicate: bool,
    },
    /// A JetStream API error.
    Refused(ApiError),
    /// No stream listens on the subject.
    NoStream,
    /// The reply is not a valid publish acknowledgement.
    Other(String),
    /// No reply arrived in time.
    TimedOut,
}

#[derive(Deserialize)]
struct AckPayload {
    seq: Option<u64>,
    #[serde(default)]
    duplicate: bool,
    error: Option<ApiError>,
}

fn parse_ack(message: &Message) -> PublishAck {
    if message.status == Some(StatusCode::NO_RESPONDERS) {
        return PublishAck::NoStream;
    }
    match serde_json::from_slice(&message.payload) {
        Ok(AckPayload { error: Some(error), .. }) => PublishAck::Refused(error),
        Ok(AckPayload { seq: Some(sequence), duplicate, error: None }) => PublishAck::Stored { sequence, duplicate },
        Ok(AckPayload { seq: None, error: None, .. }) => {
            PublishAck::Other("the publish acknowledgement has no sequence".to_owned())
        }
        Err(e) => PublishAck::Other(format!("invalid publish acknowledgement: {e}")),
    }
}

struct PendingAck {
    since: Instant,
    /// `None` once the reply was delivered.
    sender: Option<oneshot::Sender<PublishAck>>,
}

/// The pending publishes in send order, numbered from `first`. Completed entries are removed from the front.
#[derive(Default)]
struct Table {
    first: u64,
    waiting: VecDeque<PendingAck>,
}

impl Table {
    fn add(&mut self, sender: oneshot::Sender<PublishAck>) -> u64 {
        self.waiting.push_back(PendingAck { since: Instant::now(), sender: Some(sender) });
        self.first + self.waiting.len() as u64 - 1
    }

    fn take(&mut self, number: u64) -> Option<oneshot::Sender<PublishAck>> {
        let at = usize::try_from(number.checked_sub(self.first)?).ok()?;
        let sender = self.waiting.get_mut(at)?.sender.take();
        self.trim();
        sender
    }

    fn trim(&mut self) {
        while self.waiting.front().is_some_and(|waiting| waiting.sender.is_none()) {
            self.waiting.pop_front();
            self.first += 1;
        }
    }

    /// Times out the publishes that started before `since`.
    fn expire_before(&mut self, since: Instant) {
        for waiting in self.waiting.iter_mut().take_while(|waiting| waiting.since < since) {
            if let Some(sender) = waiting.sender.take() {
                let _ = sender.send(PublishAck::TimedOut);
            }
        }
        self.trim();
    }
}

/// The inbox for publish acknowledgements.
pub(super) struct PublishAcks {
    inbox: String,
    table: Arc<Mutex<Table>>,
    task: AbortHandle,
}

impl Drop for PublishAcks {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn lock_table(table: &Mutex<Table>) -> MutexGuard<'_, Table> {
    // No holder of this lock can panic.
    table.lock().unwrap_or_else(PoisonError::into_inner)
}

impl PublishAcks {
    /// Subscribes to a new inbox. A publish without a reply times out after 1 to 1.25 times `timeout`.
    pub(super) async fn start(client: &Client, timeout: Duration) -> Result<PublishAcks, async_nats::SubscribeError> {
        let inbox = client.new_inbox();
        let subscription = client.subscribe(format!("{inbox}.*")).await?;
        let table = Arc::default();
        let task =
            tokio::spawn(dispatch_acks(subscription, Arc::clone(&table), inbox.len() + 1, timeout)).abort_handle();
        Ok(PublishAcks { inbox, table, task })
    }

    /// Registers a publish, and returns its reply subject and the receiver of the reply.
    pub(super) fn register(&self) -> (String, oneshot::Receiver<PublishAck>) {
        let (sender, ack) = oneshot::channel();
        let number = lock_table(&self.table).add(sender);
        (format!("{}.{number}", self.inbox), ack)
    }
}

async fn dispatch_acks(mut acks: Subscriber, table: Arc<Mutex<Table>>, prefix: usize, timeout: Duration) {
    let mut ticks = interval(timeout / 4);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            message = acks.next() => {
                // The subscription lives as long as the client.
                let Some(message) = message else { return };
                let number = message.subject.get(prefix..).and_then(|number| number.parse().ok());
                if let Some(sender) = number.and_then(|number| lock_table(&table).take(number)) {
                    let _ = sender.send(parse_ack(&message));
                }
            }
            _ = ticks.tick() => {
                if let Some(since) = Instant::now().checked_sub(timeout) {
                    lock_table(&table).expire_before(since);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn acks_reach_their_publishers_in_any_order() {
        let mut table = Table::default();
        let mut expect = || {
            let (sender, ack) = oneshot::channel();
            (table.add(sender), ack)
        };
        let (mut first, mut second, mut third) = (expect(), expect(), expect());
        let stored = |sequence| PublishAck::Stored { sequence, duplicate: false };
        let taken = |ack: &mut oneshot::Receiver<PublishAck>| match ack.try_recv() {
            Ok(PublishAck::Stored { sequence, .. }) => Some(sequence),
            _ => None,
        };
        table.take(second.0).expect("waits").send(stored(2)).expect("waits");
        assert!(table.take(second.0).is_none() && table.take(17).is_none());
        assert_eq!((taken(&mut first.1), taken(&mut second.1)), (None, Some(2)));
        table.take(first.0).expect("waits").send(stored(1)).expect("waits");
        assert_eq!((taken(&mut first.1), table.waiting.len()), (Some(1), 1));

        tokio::time::advance(Duration::from_secs(2)).await;
        let (sender, mut late) = oneshot::channel();
        let number = table.add(sender);
        assert!(number > third.0);
        table.expire_before(Instant::now() - Duration::from_secs(1));
        assert!(matches!(third.1.try_recv(), Ok(PublishAck::TimedOut)));
        assert!(late.try_recv().is_err() && table.take(third.0).is_none());
        table.take(number).expect("still waits").send(stored(4)).expect("waits");
        assert_eq!((taken(&mut late), table.waiting.len()), (Some(4), 0));
    }

    #[test]
    fn only_an_ack_with_a_sequence_counts_as_stored() {
        let parse_ack = |text: &'static str| {
            let payload = text.into();
            let length = text.len();
            let (reply, headers, status, description) = (None, None, None, None);
            parse_ack(&Message { subject: "x".into(), reply, payload, headers, status, description, length })
        };
        let stored = parse_ack(r#"{"stream":"S","domain":"d","seq":7}"#);
        assert!(matches!(stored, PublishAck::Stored { sequence: 7, duplicate: false }));
        let twice = parse_ack(r#"{"stream":"S","seq":7,"duplicate":true}"#);
        assert!(matches!(twice, PublishAck::Stored { sequence: 7, duplicate: true }));
        let full = parse_ack(r#"{"error":{"code":503,"err_code":10077,"description":"full"},"stream":"S","seq":0}"#);
        assert!(matches!(full, PublishAck::Refused(error) if error.error_code().0 == 10_077));
        for none in ["", "{}", "[]", r#"{"stream":"S"}"#, r#"{"seq":-1}"#, "+OK"] {
            assert!(matches!(parse_ack(none), PublishAck::Other(_)), "{none}");
        }
    }
}
