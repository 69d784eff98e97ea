//! Decides when the documents of old scans are deleted.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use tracing::warn;
use trimtab_runtime::worker::Failure;
use trimtab_state::internal::scans::Retention;

use crate::scanner::Scanner;

const SWEEP_INTERVAL: Duration = Duration::from_secs(3600);
/// The shortest time between two sweeps for failures, which a full bucket can have caused.
const FAILURE_INTERVAL: Duration = Duration::from_secs(60);
/// Lets one pass handle many short scans.
const PRUNE_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) fn warn_on_error(result: Result<(), Failure>) {
    if let Err(e) = result {
        warn!(error = %e, "cannot delete the documents of old scans; if NATS denies it, load the current pipeline.conf");
    }
}

/// Runs beside a scanner, and never returns. `valid` is how long a decision can be executed.
pub async fn delete_old_scans(scanner: Arc<Scanner>, valid: Duration) {
    let valid_ms = trimtab_bus::internal::signed(valid.as_millis());
    let retention = || Retention { of: scanner.of_target(), now_ms: scanner.now_ms(), valid_ms };
    let prune = async {
        loop {
            scanner.scan_ended.notified().await;
            warn_on_error(retention().prune(false).await);
            sleep(PRUNE_INTERVAL).await;
        }
    };
    let sweep = async {
        let mut after_failure = false;
        loop {
            warn_on_error(retention().prune(true).await);
            warn_on_error(retention().sweep().await);
            if after_failure {
                sleep(FAILURE_INTERVAL).await;
            }
            after_failure = timeout(SWEEP_INTERVAL, scanner.event_failed.notified()).await.is_ok();
        }
    };
    futures::future::join(prune, sweep).await;
}
