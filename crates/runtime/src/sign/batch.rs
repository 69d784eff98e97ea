//! Signs the events of concurrent tasks with one signature.

use std::sync::{Mutex, PoisonError};

use tokio::sync::oneshot;
use trimtab_events::Event;

use super::{SignError, Signer};

/// The maximum number of events per signature, because proofs grow with the batch. A request is never split, so a
/// larger one is signed alone.
const MAX_BATCH: usize = 256;

/// Signs the events of concurrent tasks together, because a signature costs more than all other work on a decision. It
/// never waits for a batch to fill.
#[derive(Default)]
pub struct BatchSigner {
    pub(super) waiting: Mutex<Vec<SignRequest>>,
}

pub(super) struct SignRequest {
    events: Vec<Event>,
    to: oneshot::Sender<Result<Vec<Event>, SignError>>,
}

impl BatchSigner {
    /// Signs `events` together with those of concurrent callers.
    ///
    /// # Errors
    /// See [`Signer::sign_all`].
    pub async fn sign(&self, signer: &Signer, events: Vec<Event>) -> Result<Vec<Event>, SignError> {
        let (to, signed) = oneshot::channel();
        // No code panics while it holds this lock.
        let waiting = || self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        waiting().push(SignRequest { events, to });
        // Let other ready tasks add their requests. The first task to resume signs all of them. The request of a
        // cancelled task is signed with the next batch and discarded.
        tokio::task::yield_now().await;
        let mut requests = std::mem::take(&mut *waiting());
        while !requests.is_empty() {
            let mut count = 0;
            let fits = requests.iter().take_while(|request| {
                count += request.events.len();
                count <= MAX_BATCH
            });
            let mut group: Vec<SignRequest> = requests.drain(..fits.count().max(1)).collect();
            let done = signer.sign_all(group.iter_mut().flat_map(|request| &mut request.events));
            for SignRequest { events, to } in group {
                let _ = to.send(done.clone().map(|()| events));
            }
        }
        signed.await.unwrap_or(Err(SignError::Desk))
    }
}
