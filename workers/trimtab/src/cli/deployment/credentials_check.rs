//! The readiness check for the target's credentials.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use trimtab_target_api::TargetError;
use trimtab_target_api::internal::response_timeout;
use trimtab_targets::{Act, Class};

/// `/readyz` needs no authentication, so its callers must not determine the load on brokers.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// A slower probe continues in the background, and a later check reports its result.
const WAIT: Duration = Duration::from_millis(500);

/// Remembers the last definite result: a slow or unreachable broker does not change readiness.
pub(super) struct CredentialsCheck {
    act: Arc<dyn Act>,
    probing: Arc<Semaphore>,
    result: Mutex<Result<(), TargetError>>,
}

impl CredentialsCheck {
    pub(super) fn new(act: Arc<dyn Act>) -> Arc<CredentialsCheck> {
        Arc::new(CredentialsCheck { act, probing: Arc::new(Semaphore::new(1)), result: Mutex::new(Ok(())) })
    }

    pub(super) async fn run(self: Arc<Self>) -> Result<(), TargetError> {
        if let Ok(permit) = self.probing.clone().try_acquire_owned() {
            let (check, (done, finished)) = (self.clone(), tokio::sync::oneshot::channel());
            tokio::spawn(
                async move {
                    check.probe().await;
                    let _ = done.send(());
                    tokio::time::sleep(MIN_INTERVAL).await;
                    drop(permit);
                }
                .boxed(),
            );
            let _ = tokio::time::timeout(response_timeout(WAIT), finished).await;
        }
        self.result.lock().clone()
    }

    async fn probe(&self) {
        match self.act.check_credentials().await {
            Err(e) if e.class() != Class::Refused => {}
            result => *self.result.lock() = result,
        }
    }
}
