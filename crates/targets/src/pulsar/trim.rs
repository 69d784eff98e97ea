//! The steps that all actions on a topic share: trim, verify in the metadata, unload.

use std::collections::HashSet;
use std::time::Duration;

use tokio::time::Instant;
use trimtab_events::{Candidate, LedgerInfo, Loaded, Position, Seen};

use super::act::ActOptions;
use super::admin::Admin;
use super::admin::topics::{TopicStats, TrimAnswer};
use super::expiry::Expiry;
use super::names::TopicName;
use super::source::Source;
use crate::outgoing::Checked;
use crate::text::counted;
use trimtab_target_api::internal::last_check::{has_refused, note_clients};
use trimtab_target_api::internal::response_timeout;
use trimtab_target_api::{Class, Permit, Result, TargetError};

/// How long an unload waits for the broker to store acknowledgements.
const CURSOR_TIMEOUT: Duration = Duration::from_secs(10);

/// How long repeated trims may fail before the topic is reloaded.
const RELOAD_AFTER: Duration = Duration::from_secs(1);

/// The pause before a declined trim is repeated. A broker probes ZooKeeper every 2 s by default.
const DECLINED_PAUSE: Duration = Duration::from_millis(500);

/// A declined trim is repeated only this long after the start of its action, because the topic stays loaded meanwhile,
/// and a broker can delete it as inactive after 1 minute.
const DECLINED_LIMIT: Duration = Duration::from_secs(30);

/// What to do while a trim has not freed the planned ledgers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Retry {
    Never,
    Repeat,
    /// Also reload the topic, once per move. That stores the cursors and moves them off a ledger's last entry, which
    /// can otherwise take `managedLedgerCursorPositionFlushSeconds` (60 s by default).
    Reload,
}

impl Retry {
    pub(super) fn after_cursor_change(was_loaded: bool) -> Retry {
        if was_loaded { Retry::Repeat } else { Retry::Reload }
    }
}

/// Whether the requests of an action have left its topic loaded.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Load {
    No,
    Possible,
    Certain,
}

/// One action's requests about its topic.
pub(super) struct Visit<'a> {
    pub(super) permit: &'a Permit,
    pub(super) load: Load,
    /// The latest read of the ledger list.
    pub(super) list: Option<(Seen, Vec<LedgerInfo>)>,
    pub(super) expiry: Option<Expiry>,
    pub(super) started: Instant,
}

impl<'a> Visit<'a> {
    pub(super) fn new(permit: &'a Permit) -> Visit<'a> {
        Visit { permit, load: Load::No, list: None, expiry: None, started: Instant::now() }
    }

    /// Requests a trim, and repeats it while the broker declines.
    pub(super) async fn trim(&mut self, admin: &Admin, name: &TopicName) -> Result<()> {
        loop {
            let error = match admin.trim(name, self.permit).await {
                Ok(TrimAnswer::Declined(error)) => error,
                result => return self.note(result.map(drop)),
            };
            // The topic needs its unload even if the next request is withheld.
            let declined = self.note(Err(error));
            if self.started.elapsed() > DECLINED_LIMIT {
                return declined;
            }
            tokio::time::sleep(DECLINED_PAUSE).await;
        }
    }

    /// The planned ledgers that the topic still lists.
    async fn remaining(
        &mut self,
        source: &Source,
        name: &TopicName,
        planned: &HashSet<i64>,
    ) -> Result<Vec<LedgerInfo>> {
        self.list = source.ledgers(name).await?;
        Ok(self.list.iter().flat_map(|(_, list)| list).filter(|info| planned.contains(&info.id)).cloned().collect())
    }

    /// Repeats the expiry, if that is due, for the subscriptions that still hold `ledger`. Returns whether one started.
    pub(super) async fn repeat_expiry(&mut self, admin: &Admin, name: &TopicName, ledger: &LedgerInfo) -> Result<bool> {
        let Some(requests) = self.expiry.as_mut().and_then(Expiry::take_due) else { return Ok(false) };
        let (holders, mut has_started) = (holders(admin, name, ledger).await.unwrap_or_default(), false);
        for request in requests.iter().filter(|request| holders.contains(&request.subscription)) {
            match self.note(admin.expire(name, &request.subscription, request.ttl_s, self.permit).await) {
                Err(e) if e.class() == Class::Gone => {}
                result => has_started |= result?,
            }
        }
        Ok(has_started)
    }

    /// Notes the result of a request that loads the topic. A topic that the broker does not know must not be unloaded,
    /// because that request would create it.
    pub(super) fn note<T>(&mut self, result: Result<T>) -> Result<T> {
        self.load = self.load.max(match &result {
            Ok(_) => Load::Certain,
            Err(e) if e.class() == Class::Transient => Load::Possible,
            Err(_) => Load::No,
        });
        result
    }

    /// Unloads the topic, as [`unload_if_idle`]. Call it after a failure too: the broker deletes a loaded topic without
    /// subscriptions after 1 minute.
    pub(super) async fn unload(&self, admin: &Admin, source: &Source, name: &TopicName) -> (bool, Option<String>) {
        if self.load == Load::No {
            return (false, None);
        }
        if self.load == Load::Possible {
            // The unload would load the topic first, which a new protection forbids.
            let result = unload_if_idle(Some(self.permit), admin, name, Checked::prepare(self.permit)).await;
            if !has_refused(self.permit) {
                return result;
            }
            let seen = source.inventory().observe(&name.subject()).await.ok().flatten();
            if seen.as_ref().and_then(Candidate::topic).is_none_or(|topic| topic.loaded != Loaded::Yes) {
                return result;
            }
        }
        unload_if_idle(Some(self.permit), admin, name, Checked::No).await
    }
}

/// Trims, and waits until the metadata shows that the ledgers are gone. Returns those that remain after the timeout.
pub(super) async fn trim_and_wait(
    admin: &Admin,
    source: &Source,
    times: &ActOptions,
    name: &TopicName,
    ledgers: &[i64],
    retry: Retry,
    visit: &mut Visit<'_>,
) -> Result<Vec<i64>> {
    let (started, planned) = (Instant::now(), ledgers.iter().copied().collect());
    let (mut wait, mut may_reload) = (times.look_every, retry == Retry::Reload);
    visit.trim(admin, name).await?;
    loop {
        let listed = visit.remaining(source, name, &planned).await?;
        if listed.is_empty() || started.elapsed() + wait > times.settle {
            return Ok(listed.iter().map(|info| info.id).collect());
        }
        tokio::time::sleep(wait).await;
        wait = (wait * 2).min(Duration::from_secs(1));
        if retry != Retry::Never
            && let Some(last) = visit.remaining(source, name, &planned).await?.last()
        {
            if Box::pin(visit.repeat_expiry(admin, name, last)).await? {
                may_reload = retry == Retry::Reload;
            } else if may_reload && started.elapsed() > RELOAD_AFTER && is_acknowledged(admin, name, last).await {
                wait_for_cursor_ledgers(admin, name).await;
                if unload_if_idle(Some(visit.permit), admin, name, Checked::No).await.0 {
                    visit.load = Load::No;
                }
                (may_reload, wait) = (false, times.look_every);
            }
            visit.trim(admin, name).await?;
        }
    }
}

/// Whether every subscription has acknowledged a whole ledger. An earlier unload would interrupt the expiry.
async fn is_acknowledged(admin: &Admin, name: &TopicName, ledger: &LedgerInfo) -> bool {
    holders(admin, name, ledger).await.is_some_and(|holders| holders.is_empty())
}

/// The subscriptions that have not acknowledged a whole ledger. `None` if that is unknown.
pub(super) async fn holders(admin: &Admin, name: &TopicName, ledger: &LedgerInfo) -> Option<Vec<String>> {
    let end = Position { ledger: ledger.id, entry: ledger.entries? - 1 };
    let cursors = admin.read_cursors(name).await.ok()?.into_iter();
    Some(cursors.filter(|(_, cursor)| cursor.mark_delete < end).map(|(subscription, _)| subscription).collect())
}

/// Unloads a topic unless a client is connected. Returns whether it was unloaded, and otherwise the reason.
/// Reports any client since the load to the verification of `action`.
pub(super) async fn unload_if_idle(
    action: Option<&Permit>,
    admin: &Admin,
    name: &TopicName,
    checked: Checked<'_>,
) -> (bool, Option<String>) {
    let unloaded = async {
        let mut connected = admin.topic_stats(name, checked).await?;
        if let Some(permit) = action
            .filter(|_| connected.was_read || connected.received > 0 || connected.producers + connected.consumers > 0)
        {
            note_clients(permit);
        }
        if connected.subscriptions.contains_key(super::change_events::COMPACTION_CURSOR) {
            admin.wait_for_compaction(name).await?;
            connected = admin.topic_stats(name, Checked::No).await?;
        }
        if connected.was_read && connected.producers + connected.consumers == 0 {
            wait_for_cursor_ledgers(admin, name).await;
            connected = admin.topic_stats(name, Checked::No).await?;
        }
        if connected.producers + connected.consumers > 0 {
            let TopicStats { producers, consumers, .. } = connected;
            let (producers, consumers) = (counted(producers, "producer"), counted(consumers, "consumer"));
            return Ok(Some(format!("the topic stays loaded because {producers} and {consumers} are connected")));
        }
        admin.unload(name).await?;
        Ok::<_, TargetError>(None)
    };
    match unloaded.await {
        Ok(note) => (note.is_none(), note),
        // A failed unload does not make the action a failure.
        Err(e) => (false, Some(format!("cannot unload the topic: {e}"))),
    }
}

/// An unload drops acknowledgements that wait for a cursor ledger, and the broker then redelivers their messages.
///
/// After a timeout or an error the unload still follows: the broker may delete a topic that stays loaded and inactive.
async fn wait_for_cursor_ledgers(admin: &Admin, name: &TopicName) {
    let deadline = Instant::now() + response_timeout(CURSOR_TIMEOUT);
    loop {
        match admin.switching_cursors(name).await {
            Ok(cursors) if cursors.is_empty() => return,
            Ok(_) if Instant::now() < deadline => tokio::time::sleep(Duration::from_millis(50)).await,
            cursors => {
                tracing::warn!(
                    topic = name.subject(),
                    ?cursors,
                    "acknowledgements may not be stored; expect redeliveries"
                );
                return;
            }
        }
    }
}
