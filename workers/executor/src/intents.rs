//! Tracks the state of each action, so that a redelivered decision is not executed twice. Only unfinished actions are
//! in memory. The audit log has the finished ones.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use trimtab_policy::mutant;
use trimtab_runtime::journal::{Journal, JournalError};

/// How far an action has progressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IntentState {
    /// A task is revalidating the decision and has recorded nothing yet.
    Claimed,
    /// The intent is recorded, and a task is executing or verifying the action.
    Running,
    /// The intent is recorded without an outcome, and no task is working on it.
    Open,
    /// The outcome is recorded.
    Closed,
}

/// The actions that are in progress or in the audit log, by [`action_key`](crate::records::action_key).
pub(crate) struct Intents {
    journal: Arc<Journal>,
    /// A closed action stays here only until its task ends.
    states: Mutex<HashMap<String, IntentState>>,
    /// The actions whose last outcome does not prevent another attempt, and the bytes that they have reserved.
    reopened: Mutex<HashMap<String, Option<u64>>>,
    /// This process started an action and could not record its outcome.
    pub(crate) left_open: AtomicBool,
}

impl Intents {
    /// Takes the open intents from the audit log. Ignores those of other targets and clusters.
    pub(crate) fn load(journal: Arc<Journal>, target: &str, cluster: Option<&str>) -> Result<Intents, JournalError> {
        let own = journal.open_intents()?.into_iter().filter(|intent| intent.belongs_to(target, cluster));
        let states = Mutex::new(own.map(|intent| (intent.key, IntentState::Open)).collect());
        Ok(Intents { journal, states, reopened: Mutex::default(), left_open: AtomicBool::new(false) })
    }

    pub(crate) async fn get(&self, key: &str) -> Result<Option<IntentState>, JournalError> {
        let state = self.states.lock().get(key).copied();
        if state.is_some() {
            return Ok(state);
        }
        Ok(self.is_finished(key).await?.then_some(IntentState::Closed))
    }

    async fn is_finished(&self, key: &str) -> Result<bool, JournalError> {
        let is_reopened = self.reopened.lock().contains_key(key);
        Ok(!is_reopened && self.journal.read_last_outcome(key).await?.is_some())
    }

    /// Notes that the action's intent is in the audit log.
    pub(crate) fn start(&self, key: String) {
        self.states.lock().insert(key, IntentState::Running);
    }

    /// Notes that the action's outcome is in the audit log.
    pub(crate) fn close(&self, key: &str) {
        self.reopened.lock().remove(key);
        let mut states = self.states.lock();
        match states.get_mut(key) {
            Some(IntentState::Open) => drop(states.remove(key)),
            // The guard of the task that owns the action removes it.
            Some(state) => *state = IntentState::Closed,
            None => {}
        }
    }

    /// Allows one more attempt at a closed action.
    pub(crate) fn reopen(&self, key: String, reserved_bytes: Option<u64>) {
        self.reopened.lock().insert(key, reserved_bytes);
    }

    /// The bytes that the last attempt at a reopened action has reserved from its scan's budget.
    pub(crate) fn earlier_reservation(&self, key: &str) -> Option<u64> {
        self.reopened.lock().get(key).copied().flatten()
    }

    pub(crate) fn open_keys(&self) -> BTreeSet<String> {
        self.states
            .lock()
            .iter()
            .filter(|(_, state)| **state == IntentState::Open)
            .map(|(key, _)| key.clone())
            .collect()
    }

    /// Claims a new or open action, and returns its previous state. If that is `None` or `Open`, the caller now owns
    /// the action and must take a [`guard`](Intents::guard).
    pub(crate) async fn claim(&self, key: &str) -> Result<Option<IntentState>, JournalError> {
        if let Some(previous) = self.claim_in_memory(key) {
            return Ok(Some(previous));
        }
        // The claim comes before the lookup. Otherwise another task could finish the action between the two.
        let claim = self.guard(key);
        if self.is_finished(key).await? && !mutant!(ForgetFinishedAction) {
            return Ok(Some(IntentState::Closed));
        }
        std::mem::forget(claim);
        Ok(None)
    }

    fn claim_in_memory(&self, key: &str) -> Option<IntentState> {
        let mut states = self.states.lock();
        let previous = match states.get(key).copied() {
            Some(IntentState::Closed) if mutant!(ForgetFinishedAction) => None,
            Some(IntentState::Claimed | IntentState::Running) if mutant!(ForgetRunningAction) => None,
            previous => previous,
        };
        match previous {
            None => drop(states.insert(key.to_owned(), IntentState::Claimed)),
            Some(IntentState::Open) => drop(states.insert(key.to_owned(), IntentState::Running)),
            _ => {}
        }
        previous
    }

    /// Claims an action only if it is open. On success the caller must take a [`guard`](Intents::guard).
    pub(crate) fn claim_if_open(&self, key: &str) -> bool {
        let mut states = self.states.lock();
        let Some(state @ IntentState::Open) = states.get_mut(key) else { return false };
        *state = IntentState::Running;
        true
    }

    pub(crate) fn guard<'a>(&'a self, key: &'a str) -> ClaimGuard<'a> {
        ClaimGuard { intents: self, key }
    }
}

/// Releases a claimed action when its task ends, also on an error or a panic, so that another task can take it over.
pub(crate) struct ClaimGuard<'a> {
    intents: &'a Intents,
    key: &'a str,
}

impl Drop for ClaimGuard<'_> {
    fn drop(&mut self) {
        let mut states = self.intents.states.lock();
        match states.get_mut(self.key) {
            Some(state @ IntentState::Running) => {
                *state = IntentState::Open;
                self.intents.left_open.store(true, Ordering::Relaxed);
            }
            Some(IntentState::Claimed | IntentState::Closed) => drop(states.remove(self.key)),
            _ => {}
        }
    }
}
