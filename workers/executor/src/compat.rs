//! Deprecated names of release 0.1.0.

use trimtab_events::{Decision, Outcome};
use trimtab_runtime::worker::{Failure, Publisher};

use crate::Executor;

/// The former name of [`execute`](crate::apply::execute).
#[deprecated(note = "renamed to `execute`")]
pub async fn carry_out(executor: &Executor, decision: &Decision, out: &Publisher) -> Result<Outcome, Failure> {
    crate::apply::execute(executor, decision, out).await
}

impl Executor {
    /// The former name of [`Executor::execute`].
    #[deprecated(note = "renamed to `execute`")]
    pub async fn carry_out(&self, decision: &Decision, out: &Publisher) -> Result<Outcome, Failure> {
        self.execute(decision, out).await
    }
}
