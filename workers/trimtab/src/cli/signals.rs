//! SIGTERM and SIGINT, for the commands that stop gracefully.

use futures::FutureExt;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use tracing::info;

use super::Exit;
use crate::error::Interrupted;

/// Cancels `stop` on SIGINT or SIGTERM. A second signal exits immediately. The handlers exist when this returns.
pub(super) fn stop_on_signals(stop: CancellationToken) -> std::io::Result<()> {
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    tokio::spawn(
        async move {
            tokio::select! { _ = terminate.recv() => {}, _ = interrupt.recv() => {} }
            stop.cancel();
            info!("stopping: finishing the work in flight; send the signal again to exit immediately");
            tokio::select! { _ = terminate.recv() => {}, _ = interrupt.recv() => {} }
            std::process::exit(130);
        }
        .boxed(),
    );
    Ok(())
}

/// The result of a command that ends by itself. If it was [`Interrupted`], its work is not done.
pub(super) fn partial_if_interrupted(result: anyhow::Result<Exit>) -> anyhow::Result<Exit> {
    match result {
        Err(e) if e.is::<Interrupted>() => {
            eprintln!("trimtab: {Interrupted}");
            Ok(Exit::Partial)
        }
        result => result,
    }
}
