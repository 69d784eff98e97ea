//! Resets and deletes consumers, and purges streams.
//!
//! The server executes RESET, DELETE and PURGE even if a client has returned, so trimtab checks for clients itself:
//!
//! 1. Check that the consumer is unchanged since the decision and shows no client.
//! 2. Pause it for 30 s. Deliveries stop, so pull requests wait and become visible.
//! 3. Poll it for a few seconds. On any waiting pull, subscriber, acknowledgement or change, resume it and skip the
//!    action.
//! 4. Check the consumer a final time, pass the executor's last check, and send the request.
//! 5. Resume the consumer and measure the freed space. A large deletion also needs a [sweep](super::sweep).
//!
//! From before step 1 until after step 4, trimtab also subscribes to the consumer's pull and acknowledgement subjects,
//! if it has the permission. This detects pulls that are too short to appear in the consumer's state.
//!
//! A race remains between the final check and the request (measured by `bench window`). A client that returns then
//! waits for the pause to end and continues after the skipped messages. If its traffic was seen, the outcome says so. A
//! crash at any step leaves only a pause, which expires.
//!
//! A request without a response may still be executed. It is not retried and its connection is dropped. The pause is
//! lifted only if the server shows the result, so any late effect happens while the consumer is paused.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::{BoxFuture, FutureExt};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use trimtab_events::internal::large_deletion;
use trimtab_events::{Candidate, Consume, Decision, JetStreamStream, Log, Position, SubscriberCandidate, Verdict};

use super::admin::{ClientTraffic, ConsumerAdmin};
use super::freed::Waits;
use super::inventory::JetStreamInventory;
use super::names::StreamName;
use super::purge;
use super::readers::may_be_dead_letters;
use super::release::Release;
use super::responses::ConsumerInfo;
use super::sharers::{find_blocker, read_sharers};
use super::unanswered::Unanswered;
use crate::{Act, Effect, Permit, Record, Skipped, Undo};
use trimtab_target_api::internal::response_timeout;
use trimtab_target_api::{Class, Result, TargetError};

/// The timeouts and intervals of an action.
#[derive(Debug, Clone, Copy)]
pub struct ActionTimings {
    /// The longest time that a consumer is paused.
    pub hold: Duration,
    /// How long the paused consumer is watched for clients.
    pub probe: Duration,
    /// The polling interval during the probe.
    pub look_every: Duration,
    /// The deadline for sending the request, counted from the pause. A delayed request must arrive before the pause
    /// ends.
    pub within: Duration,
    /// How long to wait for the stream to report the freed space.
    pub settle: Duration,
}

impl Default for ActionTimings {
    fn default() -> Self {
        ActionTimings {
            hold: Duration::from_secs(30),
            probe: Duration::from_secs(3),
            look_every: Duration::from_millis(200),
            within: response_timeout(Duration::from_secs(12)),
            settle: Duration::from_secs(1),
        }
    }
}

/// The step that an action has completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ActionPhase {
    /// The consumer is unchanged since the decision.
    Checked,
    /// The consumer is paused.
    Held,
    /// The final check has passed, and the request is next.
    Looked,
    /// The server has responded to the request.
    Called,
    /// The consumer is resumed.
    LetGo,
}

/// A hook for tests and benchmarks. An action calls it after each phase and waits for it.
pub type PhaseHook = Arc<dyn Fn(ActionPhase) -> BoxFuture<'static, ()> + Send + Sync>;

/// The number of locks that serialise actions by stream, so that each action measures only the space that it freed.
const STREAM_LOCKS: usize = 64;

/// Resets and deletes consumers, and purges streams.
pub struct JetStreamAct {
    inventory: Arc<JetStreamInventory>,
    times: ActionTimings,
    hook: Option<PhaseHook>,
    stream_locks: Vec<Mutex<()>>,
}

/// A consumer that is paused for an action, or is about to be.
struct PausedConsumer {
    name: String,
    /// The progress digest on which the decision was based.
    progress: String,
    info: ConsumerInfo,
    traffic: ClientTraffic,
    /// The end of the pause by the server's clock, or 0 before pausing.
    until_ns: i64,
}

/// The parameters of an action in flight.
struct Action<'a> {
    decision: &'a Decision,
    /// The stream's canonical name.
    log: &'a str,
    /// The last sequence to release.
    to: u64,
    /// The creation time of the stream on which the decision was based.
    created_ns: i64,
    since: Instant,
}

fn skipped(rule: &'static str, message: impl Into<String>, alive: bool) -> Skipped {
    Skipped { rule, says: message.into(), alive }
}

impl JetStreamAct {
    /// Creates an action for the streams of `inventory`.
    pub fn new(inventory: Arc<JetStreamInventory>, times: ActionTimings) -> JetStreamAct {
        let stream_locks = (0..STREAM_LOCKS).map(|_| Mutex::new(())).collect();
        JetStreamAct { inventory, times, hook: None, stream_locks }
    }

    /// Sets a hook that is called after each phase of an action.
    pub fn with_phase_hook(self, hook: PhaseHook) -> JetStreamAct {
        JetStreamAct { hook: Some(hook), ..self }
    }

    pub(super) async fn notify_phase(&self, phase: ActionPhase) {
        if let Some(hook) = &self.hook {
            hook(phase).await;
        }
    }

    /// The lock that serialises actions on a stream from the final check on.
    fn stream_lock(&self, stream: &str) -> &Mutex<()> {
        let hash = stream.bytes().fold(0_usize, |hash, byte| hash.wrapping_mul(31).wrapping_add(usize::from(byte)));
        &self.stream_locks[hash % STREAM_LOCKS]
    }

    async fn execute(
        &self,
        decision: &Decision,
        consume: &Consume,
        seen: (&SubscriberCandidate, &JetStreamStream),
        record: &dyn Record,
        permit: &Permit,
    ) -> Result<Effect> {
        let invalid =
            |why: &str| TargetError::new(Class::Invalid, format!("executing an action on {:?}", decision.subject), why);
        let name = StreamName::of_subject(&consume.log).ok_or_else(|| invalid("invalid stream name"))?;
        let to = u64::try_from(consume.to.entry).map_err(|_| invalid("the decision has no valid end sequence"))?;
        let admin = self.connect(&name, permit).await?;
        let mut consumers = Vec::new();
        for (name, progress) in consumers_to_pause(decision.verdict, consume, seen, to) {
            admin.limiter.acquire().await;
            let traffic = admin.watch_clients(name).await?;
            match check_unchanged(admin.info(name).await?, name, progress) {
                Ok(info) => {
                    let (name, progress) = (name.to_owned(), progress.to_owned());
                    consumers.push(PausedConsumer { name, progress, info, traffic, until_ns: 0 });
                }
                Err(why) => return Ok(Effect { skipped: Some(why), ..Effect::default() }),
            }
        }
        let evidence: Vec<Value> = consumers.iter().map(|consumer| consumer.info.evidence()).collect();
        record.record(json!({ "stream_created_ns": seen.1.created_ns, "consumers": evidence })).await?;
        self.notify_phase(ActionPhase::Checked).await;
        let action = Action { decision, log: &consume.log, to, created_ns: seen.1.created_ns, since: Instant::now() };
        let (mut effect, mut unanswered) = (Effect::default(), None);
        let done = match self.pause_all(&admin, &mut consumers).await {
            Ok(()) => self.probe_and_send(&admin, &mut consumers, &action, &mut effect, &mut unanswered).await,
            Err(e) => Err(e),
        };
        // The subscriptions would keep the connection open.
        let pauses: Vec<_> = consumers.into_iter().map(|consumer| (consumer.name, consumer.until_ns)).collect();
        let Some(request) = unanswered else {
            self.resume_all(&admin, &pauses, &mut effect).await;
            return done.map(|()| effect);
        };
        drop(admin);
        if let Ok(admin) = self.connect(&name, permit).await
            && request.is_executed(&admin).await.unwrap_or(false)
        {
            effect.left_at = read_position(&admin, request.consumer.as_deref()).await;
            self.resume_all(&admin, &pauses, &mut effect).await;
            request.release.finish(&admin, Waits::LARGE, &mut effect).await;
            return Ok(effect);
        }
        done.map(|()| effect)
    }

    pub(super) async fn connect<'a>(&'a self, name: &'a StreamName, permit: &'a Permit) -> Result<ConsumerAdmin<'a>> {
        ConsumerAdmin::open(self.inventory.account(&name.account)?, &self.inventory.limiter, name, permit).await
    }

    async fn pause_all(&self, admin: &ConsumerAdmin<'_>, consumers: &mut [PausedConsumer]) -> Result<()> {
        let hold_ns = i64::try_from(self.times.hold.as_nanos()).unwrap_or(i64::MAX);
        for consumer in consumers {
            // The server evaluates the pause, so its clock is used.
            let no_clock = || {
                let why = "the server did not report its time";
                TargetError::new(Class::Invalid, format!("pausing {}", consumer.name), why)
            };
            let until_ns = consumer.info.read_ns().ok_or_else(no_clock)?.saturating_add(hold_ns);
            consumer.until_ns = until_ns;
            admin.limiter.acquire().await;
            admin.pause(&consumer.name, until_ns).await?;
        }
        self.notify_phase(ActionPhase::Held).await;
        Ok(())
    }

    /// Watches the paused consumers, and sends the request if no client appears. Sets `unanswered` if a request without
    /// a response may still be executed.
    async fn probe_and_send<'a>(
        &'a self,
        admin: &ConsumerAdmin<'_>,
        consumers: &mut [PausedConsumer],
        action: &Action<'a>,
        effect: &mut Effect,
        unanswered: &mut Option<Unanswered<'a>>,
    ) -> Result<()> {
        // A purge of messages that no consumer needs has no consumer to watch.
        while action.since.elapsed() < self.times.probe && !consumers.is_empty() {
            tokio::time::sleep(self.times.look_every).await;
            for consumer in consumers.iter_mut() {
                admin.limiter.acquire().await;
                if let Err(why) = consumer.check_still_idle(admin.info(&consumer.name).await?, false) {
                    effect.skipped = Some(why);
                    return Ok(());
                }
            }
        }
        // A purge has watched its sharers too.
        if action.decision.verdict != Verdict::Purge
            && let Some(own) = consumers.first().and_then(|consumer| consumer.info.state())
            && let Some(why) =
                find_blocker(&read_sharers(admin, action.decision, action.to).await, &own, action.decision)
        {
            effect.skipped = Some(why);
            return Ok(());
        }
        let mut guard = Some(self.stream_lock(action.log).lock().await);
        // Take the rate limit permits now, so that nothing waits between the final check and the request.
        admin.limiter.acquire_many(consumers.len() + 2).await;
        let (before, filter) = match self.final_check(admin, consumers, action).await? {
            Ok(checked) => checked,
            Err(why) => {
                effect.skipped = Some(why);
                return Ok(());
            }
        };
        self.notify_phase(ActionPhase::Looked).await;
        let mut end = action.to.min(before.last);
        if end < action.to {
            effect.notes.push(format!("the stream ends at sequence {end}, before the planned sequence {}", action.to));
        }
        let subject = consumers.first().map(|consumer| consumer.name.clone());
        let mut objection = None;
        let mut is_still_safe = || {
            let idle = consumers.iter_mut().try_for_each(PausedConsumer::check_no_traffic);
            idle.and(self.check_in_time(action)).inspect_err(|why| objection = Some(why.clone()))
        };
        let called = match (action.decision.verdict, subject.as_deref()) {
            (Verdict::Consume, Some(subject)) => admin.reset(subject, end + 1, Some(&mut is_still_safe)).await,
            (Verdict::DeleteSubscription, Some(subject)) => admin.delete(subject, Some(&mut is_still_safe)).await,
            _ => match action.decision.bytes_to_keep() {
                None => admin.purge(end + 1, filter.as_deref(), Some(&mut is_still_safe)).await,
                Some(keep_bytes) => {
                    // Steps take long, and other streams share the lock.
                    drop(guard.take());
                    purge::in_steps(admin, &before, end, keep_bytes).await.map(|(purged, note)| {
                        end = purged;
                        effect.notes.extend(note);
                    })
                }
            },
        };
        if objection.is_some() {
            effect.skipped = objection;
            return Ok(());
        }
        if called.is_ok() {
            self.notify_phase(ActionPhase::Called).await;
        }
        for consumer in consumers.iter_mut() {
            if let Some(what) = consumer.traffic.take_activity() {
                effect.notes.push(format!(
                    "a client {what} on consumer {:?} after the final check; if it returned before the action, \
                         it misses the released messages",
                    consumer.name
                ));
            }
        }
        let verdict = action.decision.verdict;
        let state = consumers.first().and_then(|consumer| consumer.info.state());
        let release = Release { decision: action.decision, state, end, before };
        if let Err(e) = called {
            let request = Unanswered { release, consumer: subject, _stream_lock: guard };
            *unanswered = (e.class == Class::Transient).then_some(request);
            return Err(e);
        }
        let waits = Waits { start: self.times.settle, quiet: Duration::from_millis(10), total: self.times.settle };
        release.finish(admin, waits, effect).await;
        if verdict != Verdict::DeleteSubscription {
            effect.left_at = read_position(admin, subject.as_deref()).await;
        }
        Ok(())
    }

    /// The final reads before the request. Returns the current stream and the filter of a purge, or why the action is
    /// skipped.
    ///
    /// Listing the readers can take long, so the stream is read after them. The consumer itself is read last.
    async fn final_check(
        &self,
        admin: &ConsumerAdmin<'_>,
        consumers: &mut [PausedConsumer],
        action: &Action<'_>,
    ) -> Result<std::result::Result<(JetStreamStream, Option<String>), Skipped>> {
        let mut filter = None;
        if action.decision.verdict == Verdict::Purge {
            let released: Vec<&str> = consumers.iter().map(|consumer| consumer.name.as_str()).collect();
            match purge::check_readers(admin, &released, action.to).await? {
                Ok(safe) => filter = safe,
                Err(why) => return Ok(Err(why)),
            }
        }
        let stream = admin.stream_info().await?;
        if stream.created_ns != action.created_ns {
            return Ok(Err(skipped("changed", "the stream was recreated", false)));
        }
        let position = consumers.first().map_or(stream.first.saturating_sub(1), |consumer| consumer.info.floor());
        if action.to.min(stream.last) <= position {
            let message = format!(
                "the stream now holds sequences {} to {}, so nothing is left to release",
                stream.first, stream.last
            );
            return Ok(Err(skipped("changed", message, false)));
        }
        if action.decision.bytes_to_keep().is_some_and(|bytes| stream.last_removable(bytes) <= position) {
            return Ok(Err(skipped("changed", "the stream has shrunk to the size that its rule keeps", false)));
        }
        if action.decision.verdict == Verdict::DeleteSubscription
            && large_deletion::is_large(&stream, position)
            && admin.readers().await?.1.iter().any(may_be_dead_letters)
        {
            return Ok(Err(skipped("changed", large_deletion::ENDANGERS_DEAD_LETTERS, false)));
        }
        if let Err(why) = self.check_in_time(action) {
            return Ok(Err(why));
        }
        for consumer in consumers.iter_mut().rev() {
            if let Err(why) = consumer.check_still_idle(admin.info(&consumer.name).await?, true) {
                return Ok(Err(why));
            }
        }
        Ok(Ok((stream, filter)))
    }

    fn check_in_time(&self, action: &Action<'_>) -> std::result::Result<(), Skipped> {
        if action.since.elapsed() <= self.times.within {
            return Ok(());
        }
        Err(skipped("slow", format!("the checks took longer than {} s", self.times.within.as_secs()), false))
    }

    /// Lifts the pauses that this action set, given by consumer and end time. A pause that cannot be lifted expires.
    async fn resume_all(&self, admin: &ConsumerAdmin<'_>, pauses: &[(String, i64)], effect: &mut Effect) {
        for (name, until_ns) in pauses.iter().filter(|(_, until_ns)| *until_ns > 0) {
            admin.limiter.acquire().await;
            if let Err(e) = admin.resume(name, *until_ns).await {
                let hold = self.times.hold.as_secs();
                effect.notes.push(format!("cannot resume consumer {name}, so it stays paused for up to {hold} s: {e}"));
            }
        }
        self.notify_phase(ActionPhase::LetGo).await;
    }
}

/// A consumer's position, if it exists and can be read.
async fn read_position(admin: &ConsumerAdmin<'_>, consumer: Option<&str>) -> Option<Position> {
    Some(Position::of_sequence(admin.info(consumer?).await.ok()??.floor()))
}

/// The consumers to pause, with their progress digests: the target consumer first, and for a purge every other stale
/// consumer that needs a purged message.
fn consumers_to_pause<'a>(
    verdict: Verdict,
    consume: &'a Consume,
    (log, stream): (&SubscriberCandidate, &JetStreamStream),
    to: u64,
) -> Vec<(&'a str, &'a str)> {
    let needs_purged_messages = |name: &str| {
        let place = log.subscribers.iter().position(|subscriber| subscriber.name == name);
        let state = place.and_then(|place| stream.consumers.get(place)).and_then(|state| state.present());
        state.is_none_or(|state| state.needs() && state.floor < to)
    };
    let itself = |name: &str| name == consume.subscription;
    let (own, others): (Vec<_>, Vec<_>) = consume.stale.iter().partition(|stale| itself(&stale.subscription));
    let others =
        others.into_iter().filter(|stale| verdict == Verdict::Purge && needs_purged_messages(&stale.subscription));
    own.into_iter().chain(others).map(|stale| (stale.subscription.as_str(), stale.progress.as_str())).collect()
}

/// Checks that a consumer exists, is not paused and is unchanged since the decision.
fn check_unchanged(
    info: Option<ConsumerInfo>,
    name: &str,
    progress: &str,
) -> std::result::Result<ConsumerInfo, Skipped> {
    let Some(info) = info else {
        return Err(skipped("gone", format!("consumer {name:?} no longer exists"), false));
    };
    if info.paused {
        return Err(skipped("paused", format!("consumer {name:?} is already paused"), false));
    }
    check_idle(&info, name, progress)?;
    Ok(info)
}

/// Checks that a consumer has no client and has made no progress.
fn check_idle(info: &ConsumerInfo, name: &str, progress: &str) -> std::result::Result<(), Skipped> {
    if info.has_client() {
        return Err(skipped("online", format!("consumer {name:?} is active again: a client is connected"), true));
    }
    if info.progress().as_deref() != Some(progress) {
        return Err(skipped(
            "changed",
            format!("consumer {name:?} is active again: its position or configuration changed"),
            true,
        ));
    }
    Ok(())
}

impl PausedConsumer {
    fn check_no_traffic(&mut self) -> std::result::Result<(), Skipped> {
        let Some(what) = self.traffic.take_activity() else { return Ok(()) };
        Err(skipped("online", format!("consumer {:?} is active again: a client {what}", self.name), true))
    }

    /// Checks that the consumer is still idle. With `paused`, this action's pause must already be visible.
    fn check_still_idle(&mut self, info: Option<ConsumerInfo>, paused: bool) -> std::result::Result<(), Skipped> {
        self.check_no_traffic()?;
        let name = &self.name;
        let Some(info) = info else {
            return Err(skipped("gone", format!("consumer {name:?} no longer exists"), false));
        };
        check_idle(&info, name, &self.progress)?;
        let ours = info.paused && info.pause_until() == Some(self.until_ns);
        // In a cluster, a pause takes a moment to reach every server.
        let propagating = !info.paused && !paused;
        if ours || propagating {
            Ok(())
        } else {
            Err(skipped("paused", format!("trimtab's pause of consumer {name:?} is not in effect"), false))
        }
    }
}

/// No cleanup is needed after a crash: trimtab's pause expires, and any other pause is an operator's.
impl Act for JetStreamAct {
    fn act<'a>(
        &'a self,
        decision: &'a Decision,
        seen: &'a Candidate,
        record: &'a dyn Record,
        permit: &'a Permit,
    ) -> BoxFuture<'a, Result<Effect>> {
        async move {
            let bug =
                |why: &str| TargetError::new(Class::Bug, format!("executing an action on {:?}", decision.subject), why);
            let Candidate::Subscriber(log) = seen else { return Err(bug("the candidate has no subscribers")) };
            let (Log::JetStream(stream), Some(consume)) = (&log.log, &decision.consume) else {
                return Err(bug("the candidate is not a stream, or the decision names no consumer"));
            };
            if !matches!(decision.verdict, Verdict::Consume | Verdict::DeleteSubscription | Verdict::Purge) {
                return Err(bug("the action does not apply to consumers"));
            }
            if decision.verdict != Verdict::Purge
                && consume.stale.iter().all(|s| s.subscription != consume.subscription)
            {
                return Err(bug("the decision does not list the consumer as stale"));
            }
            self.execute(decision, consume, (log, stream), record, permit).await
        }
        .boxed()
    }

    fn undo<'a>(
        &'a self,
        undo: &'a Undo,
        _record: &'a dyn Record,
        permit: &'a Permit,
    ) -> BoxFuture<'a, Result<Effect>> {
        super::undo::undo(self, undo, permit).boxed()
    }
}
