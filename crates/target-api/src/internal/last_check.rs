//! The check that runs after every wait of an action, directly before each request that changes the target.
//!
//! The caller of an action supplies the [`Check`], and the action's [`Permit`] carries it to the target's transport.

use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use trimtab_events::LedgerCandidate;

use super::ServerTime;
use crate::{Class, Effect, Permit, Result, Skipped, TargetError};

/// Reason code: the process was stopped before the action changed anything.
pub const CANCELLED: &str = "cancelled";

/// Reason code: the target is stopped until an operator confirms an unplanned change.
pub const STOPPED: &str = "stopped";

/// What a request does.
#[derive(Debug, Clone, Copy)]
pub enum Purpose<'a> {
    /// Loads the topic, attaches to the subscriber or pauses it. The action must reverse that before it ends.
    Prepare,
    /// May make a broker load these other topics.
    Preload(&'a [&'a LedgerCandidate]),
    /// Deletes data or moves a subscriber.
    Change,
}

/// The requests of an action that the server may have executed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Sent {
    preparations: u32,
    changes: u32,
}

impl Sent {
    /// Whether there is any such request.
    pub fn anything(self) -> bool {
        self != Sent::default()
    }

    /// Whether one of them was a [`Purpose::Change`].
    pub fn any_change(self) -> bool {
        self.changes > 0
    }

    fn count_of(&mut self, purpose: Purpose<'_>) -> &mut u32 {
        match purpose {
            Purpose::Prepare | Purpose::Preload(_) => &mut self.preparations,
            Purpose::Change => &mut self.changes,
        }
    }
}

/// A request that is ready to be sent.
#[derive(Debug, Clone, Copy)]
pub struct NextRequest<'a> {
    /// What it does.
    pub purpose: Purpose<'a>,
    /// The earlier requests of its action.
    pub sent: Sent,
    /// The server's clock, if its protocol reports it.
    pub server_time: Option<ServerTime>,
}

/// Decides whether a request may still be sent.
pub trait Check: Send + Sync {
    /// Must not call the target, because the request may hold the only slot for such calls.
    fn check<'a>(&'a self, next: NextRequest<'a>) -> BoxFuture<'a, std::result::Result<(), Skipped>>;
}

/// The last check refused a request, so it was not sent.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{}", .0.says)]
pub struct Withheld(pub Skipped);

impl From<Withheld> for TargetError {
    fn from(withheld: Withheld) -> TargetError {
        TargetError::new(Class::Refused, "the request was not sent", withheld)
    }
}

#[derive(Default)]
struct State {
    sent: Sent,
    refusal: Option<Skipped>,
    had_clients: bool,
    result: Option<Box<LedgerCandidate>>,
    sharers: Vec<String>,
}

/// The last check of one action. After one refusal, it refuses every further request.
pub struct LastCheck {
    check: Box<dyn Check>,
    stop: CancellationToken,
    state: Mutex<State>,
}

impl std::fmt::Debug for LastCheck {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LastCheck").finish_non_exhaustive()
    }
}

impl LastCheck {
    /// Also returns the permit for the action. `stop` cancels the action unless it has sent a change.
    pub fn attach(_: &Permit, check: impl Check + 'static, stop: CancellationToken) -> (Arc<LastCheck>, Permit) {
        let last = Arc::new(LastCheck { check: Box::new(check), stop, state: Mutex::default() });
        (last.clone(), Permit(Some(AssertUnwindSafe(last))))
    }

    /// Checks that the action may start. This also covers an [`Act`](crate::Act) from outside trimtab.
    pub async fn before_start(&self) -> std::result::Result<(), Withheld> {
        self.evaluate(Purpose::Prepare, None).await
    }

    /// Runs an action. It counts as skipped if it is refused or cancelled before its first change.
    pub async fn run<'a>(&self, action: impl FnOnce() -> BoxFuture<'a, Result<Effect>>) -> Result<Effect> {
        let checked = async {
            self.before_start().await?;
            action().await
        };
        let Some(result) = self.unless_cancelled(checked).await else {
            self.state.lock().refusal = Some(cancelled());
            return Ok(Effect { skipped: Some(cancelled()), ..Effect::default() });
        };
        let Some(refusal) = self.refusal() else { return result };
        if !self.state.lock().sent.any_change() {
            return Ok(Effect { skipped: Some(refusal), ..result.unwrap_or_default() });
        }
        let mut effect = result?;
        effect.notes.push(format!("the action had begun, and its remaining requests were not sent: {}", refusal.says));
        Ok(effect)
    }

    /// Drops `work` on cancellation if it has sent nothing. Otherwise it must run to its end and clean up.
    pub async fn unless_cancelled<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        match self.stop.run_until_cancelled(&mut work).await {
            None if self.has_sent() => Some(work.await),
            result => result,
        }
    }

    /// Why a request was withheld, if one was.
    pub fn refusal(&self) -> Option<Skipped> {
        self.state.lock().refusal.clone()
    }

    /// Whether the action was refused or cancelled before its first request, so that there is nothing to verify.
    pub fn has_withheld_everything(&self) -> bool {
        self.refusal().is_some() && !self.has_sent()
    }

    /// Whether the target has called [`note_clients`].
    pub fn had_clients(&self) -> bool {
        self.state.lock().had_clients
    }

    /// The topic from [`note_result`], unless a client has used it: that read omits what explains a client's changes.
    pub fn take_result(&self) -> Option<Box<LedgerCandidate>> {
        let mut state = self.state.lock();
        state.result.take().filter(|_| !state.had_clients)
    }

    /// The names from [`note_sharers`].
    pub fn sharers(&self) -> Vec<String> {
        self.state.lock().sharers.clone()
    }

    /// Whether the server may have executed a request of the action.
    pub fn has_sent(&self) -> bool {
        self.state.lock().sent.anything()
    }

    async fn evaluate(
        &self,
        purpose: Purpose<'_>,
        server_time: Option<ServerTime>,
    ) -> std::result::Result<(), Withheld> {
        let sent = self.state.lock().sent;
        let refusal = match self.refusal() {
            None => self.check.check(NextRequest { purpose, sent, server_time }).await.err(),
            earlier => earlier,
        };
        let refusal = refusal.or_else(|| (self.stop.is_cancelled() && !sent.any_change()).then(cancelled));
        self.state.lock().refusal.clone_from(&refusal);
        refusal.map(Withheld).map_or(Ok(()), Err)
    }
}

fn cancelled() -> Skipped {
    let says = "trimtab was stopped before the action changed anything; the next run can repeat it".to_owned();
    Skipped { rule: CANCELLED, says, alive: false }
}

/// Runs the permit's check and counts the request as sent. The caller must send it without waiting, so `clippy.toml`
/// allows this call only in the module that writes requests.
pub async fn pass(
    permit: &Permit,
    purpose: Purpose<'_>,
    server_time: Option<ServerTime>,
) -> std::result::Result<(), Withheld> {
    let Some(last) = &permit.0 else { return Ok(()) };
    last.evaluate(purpose, server_time).await?;
    *last.state.lock().sent.count_of(purpose) += 1;
    Ok(())
}

/// Notes that a request which has passed was certainly not executed, for example because it was redirected.
pub fn note_not_executed(permit: &Permit, purpose: Purpose<'_>) {
    if let Some(last) = &permit.0 {
        *last.state.lock().sent.count_of(purpose) -= 1;
    }
}

/// Notes that a client has used the resource during the action, and so can have changed it too.
pub fn note_clients(permit: &Permit) {
    if let Some(last) = &permit.0 {
        last.state.lock().had_clients = true;
    }
}

/// Passes on the metadata that the target has read after the action's last request, so that it is not read again.
pub fn note_result(permit: &Permit, topic: LedgerCandidate) {
    if let Some(last) = &permit.0 {
        last.state.lock().result = Some(Box::new(topic));
    }
}

/// Notes that the action is pending only because these stale subscribers still hold the released messages.
pub fn note_sharers(permit: &Permit, names: Vec<String>) {
    if let Some(last) = &permit.0 {
        last.state.lock().sharers = names;
    }
}

/// Whether the permit's check has refused a request.
pub fn has_refused(permit: &Permit) -> bool {
    permit.0.as_ref().is_some_and(|last| last.refusal().is_some())
}
