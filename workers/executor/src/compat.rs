//! Deprecated names of release 0.1.0.

use trimtab_events::{Decision, Outcome};
use trimtab_runtime::worker::{Failure, Publisher};

use crate::Executor;

/// The former name of [`execute`](crate::apply::execute).
#[deprecated(note = "renamed to `execute`")]
pub async fn carry_out(executor: &Executor, decision: &Decision, publisher: &Publisher) -> Result<Outcome, Failure> {
    crate::apply::execute(executor, decision, publisher).await
}

impl Executor {
    /// The former name of [`Executor::execute`].
    #[deprecated(note = "renamed to `execute`")]
    pub async fn carry_out(&self, decision: &Decision, publisher: &Publisher) -> Result<Outcome, Failure> {
        self.execute(decision, publisher).await
    }
}
