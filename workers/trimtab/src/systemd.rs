//! Sends readiness, watchdog (`WatchdogSec=`) and shutdown notifications to systemd. Does nothing unless the process
//! runs as a `Type=notify` service. See sd_notify(3).

use sd_notify::NotifyState;
use tokio_util::sync::CancellationToken;
use tracing::warn;

fn notify(state: NotifyState<'_>) {
    if let Err(e) = sd_notify::notify(&[state]) {
        warn!(error = %e, "cannot notify systemd");
    }
}

/// Reports readiness, sends watchdog heartbeats until `ended`, and reports the shutdown at `stop`.
///
/// A heartbeat only shows that the runtime still schedules tasks. It ignores the readiness checks of `/readyz`, because
/// a restart would not fix a failing one.
pub(crate) async fn report_status(stop: CancellationToken, ended: CancellationToken) {
    notify(NotifyState::Ready);
    let heartbeats = async {
        let Some(timeout) = sd_notify::watchdog_enabled() else { return futures::future::pending().await };
        let mut ticks = tokio::time::interval(timeout / 2);
        loop {
            ticks.tick().await;
            notify(NotifyState::Watchdog);
        }
    };
    let shutdown = async {
        stop.cancelled().await;
        notify(NotifyState::Stopping);
        ended.cancelled().await;
    };
    tokio::select! { () = heartbeats => {}, () = shutdown => {} }
}
