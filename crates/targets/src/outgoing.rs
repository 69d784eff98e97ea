//! Writes every request that changes a target, directly after the action's last check.
//!
//! Each function takes a finished request and its connection, and accepts no future from its caller. A target therefore
//! has no place to wait between the check and the request. Rate limits, slots and back-off must come before the call.

use std::io;
use std::time::Duration;

use reqwest::{RequestBuilder, Response, StatusCode};
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout, timeout_at};
use trimtab_events::Position;
use trimtab_target_api::Permit;
use trimtab_target_api::internal::ServerTime;
use trimtab_target_api::internal::last_check::{self, Purpose, Withheld};
use zookeeper_client::{MultiWriteError, MultiWriteResult, MultiWriter};

use crate::pulsar_protocol::wire::{Attach, Attachment, Connection, WireError};

/// Whether a request must pass the last check.
#[derive(Clone, Copy)]
pub(crate) enum Checked<'a> {
    /// A read, or a request that reverses an earlier one: an unload, a resume or a rollback.
    No,
    By(&'a Permit, Purpose<'a>),
}

impl<'a> Checked<'a> {
    pub(crate) fn prepare(permit: &'a Permit) -> Checked<'a> {
        Checked::By(permit, Purpose::Prepare)
    }

    pub(crate) fn change(permit: &'a Permit) -> Checked<'a> {
        Checked::By(permit, Purpose::Change)
    }

    #[allow(clippy::disallowed_methods, reason = "private to the module that writes the requests")]
    async fn pass(self, server_time: Option<ServerTime>) -> Result<(), Withheld> {
        let Checked::By(permit, purpose) = self else { return Ok(()) };
        Box::pin(last_check::pass(permit, purpose, server_time)).await
    }

    fn note_not_executed(self) {
        if let Checked::By(permit, purpose) = self {
            last_check::note_not_executed(permit, purpose);
        }
    }
}

/// Sends an HTTP request. Also returns when it was sent.
pub(crate) async fn http(
    checked: Checked<'_>,
    server_time: Option<ServerTime>,
    request: RequestBuilder,
) -> Result<(reqwest::Result<Response>, Instant), Withheld> {
    checked.pass(server_time).await?;
    let (sent, response) = (Instant::now(), request.send().await);
    let is_turned_away = |status: StatusCode| {
        status.is_redirection() || matches!(status, StatusCode::UNAUTHORIZED | StatusCode::TOO_MANY_REQUESTS)
    };
    if response.as_ref().map_or_else(reqwest::Error::is_connect, |response| is_turned_away(response.status())) {
        checked.note_not_executed();
    }
    Ok((response, sent))
}

/// Commits a ZooKeeper transaction.
pub(crate) async fn zookeeper(
    checked: Checked<'_>,
    transaction: &mut MultiWriter<'_>,
    within: Duration,
) -> Result<Result<Result<Vec<MultiWriteResult>, MultiWriteError>, Elapsed>, Withheld> {
    checked.pass(None).await?;
    Ok(timeout(within, transaction.commit()).await)
}

/// The target's own condition for a request. It is tested after the last check, which takes time.
#[cfg(feature = "nats")]
pub(crate) type Condition<'a> = &'a mut (dyn FnMut() -> Result<(), crate::Skipped> + Send);

/// Sends a NATS request.
#[cfg(feature = "nats")]
pub(crate) async fn nats(
    checked: Checked<'_>,
    server_time: Option<ServerTime>,
    condition: Option<Condition<'_>>,
    client: &async_nats::Client,
    subject: &str,
    request: async_nats::Request,
) -> Result<Result<async_nats::Message, async_nats::RequestError>, Withheld> {
    checked.pass(server_time).await?;
    condition.map_or(Ok(()), |holds| holds()).map_err(Withheld).inspect_err(|_| checked.note_not_executed())?;
    Ok(client.send_request(subject.to_owned(), request).await)
}

/// A connection to a Hedwig hub.
pub(crate) trait HubConnection {
    /// Why an attachment has ended.
    type Ended: std::error::Error;

    /// Fails if the input that has already arrived shows the end of the attachment.
    fn check_input(&mut self) -> Result<(), Self::Ended>;

    fn writer(&mut self) -> &mut (impl AsyncWrite + Unpin + Send);
}

/// Why nothing was written to a hub.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unsent<E> {
    #[error(transparent)]
    Withheld(#[from] Withheld),
    #[error("the attachment exceeded its time limit")]
    Late,
    #[error(transparent)]
    Ended(E),
}

/// Writes frames to a hub in one write.
pub(crate) async fn hedwig<C: HubConnection>(
    checked: Checked<'_>,
    connection: &mut C,
    frames: &[u8],
    deadline: Instant,
) -> Result<io::Result<()>, Unsent<C::Ended>> {
    timeout_at(deadline, checked.pass(None)).await.map_err(|_| Unsent::Late)??;
    let is_attached =
        if Instant::now() < deadline { connection.check_input().map_err(Unsent::Ended) } else { Err(Unsent::Late) };
    is_attached.inspect_err(|_| checked.note_not_executed())?;
    let write = async {
        connection.writer().write_all(frames).await?;
        connection.writer().flush().await
    };
    Ok(timeout_at(deadline, write).await.unwrap_or_else(|elapsed| Err(elapsed.into())))
}

/// Attaches to a Pulsar subscription. Also returns when the request was sent.
pub(crate) async fn pulsar_attach(
    permit: &Permit,
    server_time: Option<ServerTime>,
    connection: Connection,
    attach: Attach<'_>,
) -> Result<(Result<Attachment, WireError>, Instant), Withheld> {
    Checked::prepare(permit).pass(server_time).await?;
    let sent = Instant::now();
    Ok((connection.attach(attach).await, sent))
}

/// A change of a Pulsar subscription.
pub(crate) enum PulsarCommand<'a> {
    Acknowledge(Position),
    AcknowledgeEach(&'a [Position]),
    Seek(Position),
    Unsubscribe,
}

/// Sends a command on an exclusive attachment.
pub(crate) async fn pulsar_command(
    permit: &Permit,
    server_time: Option<ServerTime>,
    attachment: &mut Attachment,
    command: PulsarCommand<'_>,
) -> Result<Result<(), WireError>, Withheld> {
    Checked::change(permit).pass(server_time).await?;
    Ok(match command {
        PulsarCommand::Acknowledge(up_to) => attachment.acknowledge(up_to).await,
        PulsarCommand::AcknowledgeEach(entries) => attachment.acknowledge_each(entries).await,
        PulsarCommand::Seek(next) => attachment.seek(next).await,
        PulsarCommand::Unsubscribe => attachment.unsubscribe().await,
    })
}
