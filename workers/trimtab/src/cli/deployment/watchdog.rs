//! Ends a start-up that cannot react to a signal, because it reads a pipe, a large snapshot or a slow disk.

use std::time::Duration;

use futures::FutureExt;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::cli::Exit;
use crate::error::Interrupted;
use crate::process::Process;

/// The time for a step to end by itself. Joining the bus continues for up to 3 s.
const GRACE: Duration = Duration::from_secs(4);

/// Exits with `exit` if the guard outlives `stop` by [`GRACE`]. The work in flight in `process` finishes first.
#[must_use]
pub(crate) fn watch_start_up(stop: &CancellationToken, exit: Exit, process: Option<&Process>) -> DropGuard {
    let (stop, process, ended) = (stop.clone(), process.cloned(), CancellationToken::new());
    let guard = ended.clone().drop_guard();
    let watch = async move {
        stop.cancelled().await;
        tokio::time::sleep(GRACE).await;
        if let Some(process) = process {
            process.shut_down().await;
        }
        eprintln!("trimtab: {Interrupted}");
        std::process::exit(exit as i32)
    };
    tokio::spawn(async move { ended.run_until_cancelled(watch).await.unwrap_or(()) }.boxed());
    guard
}
