//! Notices that NATS is gone, so that the broker's start does not wait for one timeout after another.

use crate::wiring::Backends;

/// Returns once the connection has been down for longer than a move to another server of a cluster takes.
pub(super) async fn lost(backends: &Backends) {
    #[cfg(feature = "nats")]
    if let Some(nats) = &backends.nats {
        let limit = trimtab_target_api::internal::response_timeout(std::time::Duration::from_millis(500));
        loop {
            wait_until_connected_is(nats, false).await;
            if tokio::time::timeout(limit, wait_until_connected_is(nats, true)).await.is_err() {
                return;
            }
        }
    }
    let _ = backends;
    std::future::pending().await
}

#[cfg(feature = "nats")]
async fn wait_until_connected_is(nats: &trimtab_bus::JetStream, wanted: bool) {
    let client = nats.client();
    while (client.connection_state() == async_nats::connection::State::Connected) != wanted {
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
}
