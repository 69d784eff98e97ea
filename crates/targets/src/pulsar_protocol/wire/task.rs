//! The background task that owns a connection's stream.
//!
//! The task answers the broker's probes while the caller is busy. A broker that gets no answer within 5 s lets the next
//! exclusive consumer replace this one.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use futures::future::{Fuse, FutureExt};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot};
use trimtab_target_api::internal::response_timeout;

use super::error::{Disturbance, Refusal, WireError};
use super::frame::{Frame, encode_message};
use super::login::Login;
use super::proto::{BaseCommand, CommandError, CommandPong, CommandType};

/// Timeout for writing one command.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// Unsolicited events from the broker.
#[derive(Debug, Default)]
pub(super) struct Signals {
    pub(super) probes: AtomicU64,
    disconnected: AtomicBool,
}

type ReplySender = oneshot::Sender<Result<BaseCommand, WireError>>;

pub(super) struct Request {
    pub(super) id: u64,
    pub(super) command: BaseCommand,
    /// If set, send the command only if the consumer is still connected and the probe count has not exceeded this.
    pub(super) guard: Option<u64>,
    pub(super) answer: ReplySender,
}

pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

pub(super) fn disturbance(signals: &Signals, probes: u64) -> Option<Disturbance> {
    if signals.disconnected.load(Ordering::Acquire) {
        return Some(Disturbance::Disconnected);
    }
    (signals.probes.load(Ordering::Acquire) > probes).then_some(Disturbance::Probed)
}

/// The stream and its buffers.
pub(super) struct Link {
    stream: Box<dyn Stream>,
    received: BytesMut,
    sending: BytesMut,
}

impl Link {
    pub(super) fn new(stream: Box<dyn Stream>) -> Link {
        Link { stream, received: BytesMut::with_capacity(4096), sending: BytesMut::new() }
    }

    pub(super) async fn send(&mut self, command: &impl prost::Message) -> Result<(), WireError> {
        self.sending.clear();
        encode_message(command, &mut self.sending)?;
        let written = async {
            self.stream.write_all(&self.sending).await?;
            self.stream.flush().await
        };
        match tokio::time::timeout(response_timeout(WRITE_TIMEOUT), written).await {
            Ok(written) => written.map_err(|e| WireError::Ended(e.to_string())),
            Err(_) => Err(WireError::Ended("the broker did not read the request in time".to_owned())),
        }
    }

    /// Reads the next frame. This is cancel safe.
    pub(super) async fn receive(&mut self) -> Result<Frame, WireError> {
        loop {
            if let Some(frame) = Frame::take(&mut self.received)? {
                return Ok(frame);
            }
            match self.stream.read_buf(&mut self.received).await {
                Ok(0) => return Err(WireError::Ended("closed by the broker".to_owned())),
                Ok(_) => {}
                Err(e) => return Err(WireError::Ended(e.to_string())),
            }
        }
    }
}

/// Serves a connection until it is dropped or fails. On failure, every waiting request gets the error.
pub(super) async fn serve(
    mut link: Link,
    mut requests: mpsc::Receiver<Request>,
    signals: Arc<Signals>,
    mut login: Login,
) {
    // Polled alongside the stream: probes must be answered while a token is requested.
    let mut renewal = std::pin::pin!(Fuse::terminated());
    let mut waiting = HashMap::new();
    let why = loop {
        tokio::select! {
            // Handle received frames first, so that a probe or disconnect stops the next request.
            biased;
            frame = link.receive() => {
                let handled = match frame {
                    Ok(frame) if frame.command.command_type() == Some(CommandType::AuthChallenge) => {
                        renewal.set(login.clone().renew().fuse());
                        continue;
                    }
                    Ok(frame) => handle_command(frame.command, &mut waiting, &signals),
                    Err(e) => Err(e),
                };
                match handled {
                    Ok(None) => {}
                    Ok(Some(reply)) => if let Err(e) = link.send(&reply).await { break e },
                    Err(e) => break e,
                }
            }
            renewed = &mut renewal => {
                let respond = async {
                    login = renewed?;
                    link.send(&login.challenge_response()?).await
                };
                if let Err(e) = respond.await { break e }
            }
            request = requests.recv() => {
                let Some(Request { id, command, guard, answer }) = request else { return };
                if let Some(why) = guard.and_then(|probes| disturbance(&signals, probes)) {
                    let _ = answer.send(Err(WireError::Disturbed(why)));
                    continue;
                }
                waiting.insert(id, answer);
                if let Err(e) = link.send(&command).await { break e }
            }
        }
    };
    signals.disconnected.store(true, Ordering::Release);
    for (_, answer) in waiting {
        let _ = answer.send(Err(why.clone()));
    }
    requests.close();
    while let Some(request) = requests.recv().await {
        let _ = request.answer.send(Err(WireError::Disturbed(Disturbance::Disconnected)));
    }
}

/// Handles a command from the broker, and returns the reply if one is needed.
fn handle_command(
    command: BaseCommand,
    waiting: &mut HashMap<u64, ReplySender>,
    signals: &Signals,
) -> Result<Option<BaseCommand>, WireError> {
    let missing = || WireError::Garbage(format!("the broker sent a command of type {} without a body", command.kind));
    let id = match command.command_type() {
        Some(CommandType::Ping) => {
            signals.probes.fetch_add(1, Ordering::AcqRel);
            return Ok(Some(CommandPong {}.into()));
        }
        Some(CommandType::CloseConsumer | CommandType::TopicMigrated) => {
            signals.disconnected.store(true, Ordering::Release);
            return Ok(None);
        }
        Some(CommandType::Message) => {
            return Err(WireError::Garbage("the broker sent a message although none was requested".to_owned()));
        }
        Some(CommandType::Error) => {
            let error = command.error.clone().ok_or_else(missing)?;
            let Some(answer) = waiting.remove(&error.request_id) else {
                // An error without a matching request concerns the whole connection.
                return Err(WireError::Refused(refusal(error)));
            };
            let _ = answer.send(Err(WireError::Refused(refusal(error))));
            return Ok(None);
        }
        Some(CommandType::Success) => command.success.as_ref().ok_or_else(missing)?.request_id,
        Some(CommandType::LookupResponse) => command.lookup_response.as_ref().ok_or_else(missing)?.request_id,
        Some(CommandType::GetLastMessageIdResponse) => command.last_message_id.as_ref().ok_or_else(missing)?.request_id,
        Some(CommandType::AckResponse) => {
            let Some(id) = command.ack_response.as_ref().ok_or_else(missing)?.request_id else { return Ok(None) };
            id
        }
        _ => return Ok(None),
    };
    if let Some(answer) = waiting.remove(&id) {
        let _ = answer.send(Ok(command));
    }
    Ok(None)
}

fn refusal(error: CommandError) -> Refusal {
    Refusal { code: error.error, says: error.message }
}
