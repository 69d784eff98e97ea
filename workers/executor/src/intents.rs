//! Tracks the state of each action in memory, so that a redelivered decision is not executed twice.

use std::collections::{BTreeSet, HashMap};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use trimtab_policy::mutant;
use trimtab_runtime::journal::{self, JournalError, RecordKind};

use crate::records::{IntentHeader, OutcomeHeader};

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
    states: Mutex<HashMap<String, IntentState>>,
    /// This process started an action and could not record its outcome.
    pub(crate) left_open: AtomicBool,
}

impl Intents {
    /// Reads the states from the audit log. Ignores the intents of other targets and clusters.
    pub(crate) fn load(path: &Path, target: &str, cluster: Option<&str>) -> Result<Intents, JournalError> {
        let mut states = HashMap::new();
        journal::read(path, |record| match record.kind {
            // An intent after an outcome is a retry.
            RecordKind::Intent => {
                let header = IntentHeader::read(&record.body);
                if header.belongs_to(target, cluster) {
                    states.insert(header.key(), IntentState::Open);
                }
            }
            RecordKind::Outcome => {
                states.insert(OutcomeHeader::read(&record.body).key(), IntentState::Closed);
            }
            _ => {}
        })?;
        Ok(Intents { states: Mutex::new(states), left_open: AtomicBool::new(false) })
    }

    pub(crate) fn get(&self, key: &str) -> Option<IntentState> {
        self.lock().get(key).copied()
    }

    pub(crate) fn set(&self, key: String, state: IntentState) {
        self.lock().insert(key, state);
    }

    pub(crate) fn remove(&self, key: &str) {
        self.lock().remove(key);
    }

    pub(crate) fn open_keys(&self) -> BTreeSet<String> {
        self.lock().iter().filter(|(_, state)| **state == IntentState::Open).map(|(key, _)| key.clone()).collect()
    }

    /// Claims a new or open action, and returns its previous state. If that is `None` or `Open`, the caller now owns
    /// the action and must take a [`guard`](Intents::guard).
    pub(crate) fn claim(&self, key: &str) -> Option<IntentState> {
        let mut states = self.lock();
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
        let mut states = self.lock();
        let Some(state @ IntentState::Open) = states.get_mut(key) else { return false };
        *state = IntentState::Running;
        true
    }

    pub(crate) fn guard<'a>(&'a self, key: &'a str) -> ClaimGuard<'a> {
        ClaimGuard { intents: self, key }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, IntentState>> {
        // Poisoning is harmless: no update of the map takes more than one step.
        self.states.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Releases a claimed action when its task ends, also on an error or a panic, so that another task can take it over.
pub(crate) struct ClaimGuard<'a> {
    intents: &'a Intents,
    key: &'a str,
}

impl Drop for ClaimGuard<'_> {
    fn drop(&mut self) {
        let mut states = self.intents.lock();
        match states.get_mut(self.key) {
            Some(state @ IntentState::Running) => {
                *state = IntentState::Open;
                self.intents.left_open.store(true, Ordering::Relaxed);
            }
            Some(IntentState::Claimed) => drop(states.remove(self.key)),
            _ => {}
        }
    }
}
