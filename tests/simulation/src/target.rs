//! The targets as one process accesses them, and the invariant checks on each action.

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{self, BoxStream, StreamExt};
use trimtab_events::{
    Candidate, Decision, LedgerCandidate, Loaded, Partition, Scope, TopicClass, Verdict, split_subscriber,
};
use trimtab_target_api::{Act, Class, Effect, Inventory, Item, Permit, ReadsOf, Record, Skipped, TargetError};

use crate::cluster::MINUTE;
use crate::invariant::Invariant;
use crate::process::{GRACE_S, STALE_S};
use crate::scenario::Scenario;
use crate::world::{LAG, ProcessHandle, State};

type Result<T> = std::result::Result<T, TargetError>;

/// Two Pulsar namespaces and one shard of Hedwig topics.
pub(crate) const SHARDS: [&str; 3] = ["acme/a", "acme/b", "acme/h"];
/// The allowance for clock skew between processes and for the duration of an action.
const TOLERANCE: i64 = 15 * MINUTE;

/// One process's client for the targets.
#[derive(Clone)]
pub(crate) struct Client(pub(crate) ProcessHandle);

fn error(what: &str) -> impl Fn(&str) -> TargetError {
    move |why| TargetError::new(Class::Transient, what, why)
}

fn shard_of(subject: &str) -> &str {
    let name = subject.strip_prefix("persistent://").or(subject.strip_prefix("hedwig://")).unwrap_or(subject);
    name.rsplit_once('/').map_or(name, |(shard, _)| shard)
}

/// Reads a resource from a server that may lag.
fn read_resource(state: &mut State, subject: &str) -> Option<Candidate> {
    let at = state.read_at();
    let topic = state.topics.get(subject).and_then(|versions| versions.at(at)).cloned();
    let log = state.logs.get(subject).and_then(|versions| versions.at(at)).cloned();
    topic.map(|topic| Candidate::Ledger(Box::new(topic))).or(log.map(|log| Candidate::Subscriber(Box::new(log))))
}

impl Client {
    async fn request<T: Send + 'static>(
        &self,
        what: &str,
        work: impl FnOnce(&mut State) -> T + Send + 'static,
    ) -> Result<T> {
        self.0.send(what, work, error(what)).await
    }
}

impl Inventory for Client {
    fn identity(&self) -> BoxFuture<'_, Result<String>> {
        async { Ok("model".to_owned()) }.boxed()
    }

    fn shards<'a>(&'a self, scope: &'a Scope) -> BoxFuture<'a, Result<Vec<String>>> {
        async move {
            self.request("shards", |_| ()).await?;
            let only = scope.topic.as_deref().map(shard_of);
            Ok(SHARDS.iter().filter(|shard| only.is_none_or(|only| only == **shard)).map(|s| (*s).to_owned()).collect())
        }
        .boxed()
    }

    fn scan<'a>(&'a self, shard: &'a str, scope: &'a Scope, _reads: ReadsOf<'a>) -> BoxStream<'a, Result<Item>> {
        let names = async move {
            let (shard, only) = (shard.to_owned(), scope.topic.clone());
            self.request("list", move |state| {
                let names = state.cluster.topics.keys().chain(state.hubs.topics.keys());
                let wanted = |name: &&String| shard_of(name) == shard && only.as_ref().is_none_or(|only| only == *name);
                names.filter(wanted).cloned().collect::<Vec<_>>()
            })
            .await
        };
        let read = move |name: String| async move {
            self.request("read", move |state| read_resource(state, &name)).await.transpose()
        };
        let items = names.into_stream().flat_map(move |names| match names {
            Ok(names) => stream::iter(names).filter_map(read).map(|found| found.map(Item::Candidate)).boxed(),
            Err(e) => stream::iter([Err(e)]).boxed(),
        });
        items.boxed()
    }

    fn observe<'a>(&'a self, subject: &'a str) -> BoxFuture<'a, Result<Option<Candidate>>> {
        async move {
            let parent = split_subscriber(subject).map_or(subject, |(log, _)| log).to_owned();
            let key = (self.0.name.to_string(), subject.to_owned());
            {
                let mut state = self.0.world.lock();
                let now = state.now_ms();
                state.last_read.insert(key, now);
            }
            let read_current = move |state: &mut State| {
                let found = read_resource(state, &parent);
                // A stale read can hide that a crashed executor left the topic loaded.
                if let (Some(Candidate::Ledger(old)), Some(new)) = (&found, state.cluster.topics.get(&parent))
                    && old.loaded != new.loaded
                {
                    state.excused.insert(parent);
                }
                found
            };
            self.request("observe", read_current).await
        }
        .boxed()
    }

    fn operations(&self) -> u64 {
        0
    }
}

impl Client {
    /// Checks the invariants that must hold when an action starts.
    fn check_action_start(&self, decision: &Decision) {
        let mut state = self.0.world.lock();
        let (now, process) = (state.now_ms(), self.0.name.to_string());
        let (key, subject) = (format!("{}/{}", decision.id, decision.scan.id), decision.subject.clone());
        state.log_line(&process, format_args!("executes: {} {subject} {key}", decision.verdict));
        state.acts += 1;
        let mut failures = Vec::new();
        if !state.intents.contains(&(process.clone(), key.clone())) {
            failures.push((Invariant::IntentBeforeAction, "called before its intent was on disk".to_owned()));
        }
        if state.forged.contains(&key) {
            failures.push((Invariant::DecisionIsAuthentic, "the decision is forged".to_owned()));
        }
        let times = state.begun.entry((process.clone(), key.clone())).or_default();
        *times += 1;
        if *times > 1 {
            failures.push((Invariant::ActionRunsOnce, "executed twice by one executor".to_owned()));
        }
        let used = state.usage_by_scan.entry(decision.scan.id.to_string()).or_default();
        *used = (used.0 + 1, used.1 + u64::try_from(decision.bytes).unwrap_or(0));
        let (acts, bytes) = *used;
        failures.extend(crate::approvals::check_action(&mut state, decision));
        // An approval replaces the limits and the gate.
        let needs_approval = state.reviews.was_stopped(decision.scan.id);
        if let Some(limit) = state.max_bytes.filter(|limit| bytes > *limit && !needs_approval) {
            failures.push((Invariant::WithinMaxBytes, format!("{bytes} bytes in one scan, {limit} are allowed")));
        }
        if acts > state.max_acts && !needs_approval {
            failures.push((
                Invariant::WithinMaxActs,
                format!("{acts} actions in one scan, {} are allowed", state.max_acts),
            ));
        }
        let taken = state.taken.get(&(process.clone(), key)).copied();
        let last_read = state.last_read.get(&(process, subject.clone())).copied();
        let since = match (taken, last_read) {
            (Some(taken), Some(last_read)) if last_read >= taken => last_read,
            _ => {
                failures.push((
                    Invariant::ReadBeforeAction,
                    format!("not read since the decision was received: received {taken:?}, read {last_read:?}"),
                ));
                now
            }
        };
        // The executor may have read from a server that lags.
        let since = since - i64::try_from(LAG.as_millis()).unwrap_or(0);
        let gate = state.gates.get(&decision.scan.id.to_string());
        let open = gate.is_some_and(|history| {
            let begun = history.iter().rposition(|(at, _)| *at <= since).unwrap_or(0);
            history[begun..].iter().any(|(_, closed)| !closed)
        });
        if !open && !needs_approval {
            failures.push((Invariant::GateIsOpen, "the gate of its scan was not open".to_owned()));
        }
        let parent = split_subscriber(&subject).map_or(subject.clone(), |(log, _)| log.to_owned());
        // The executor's own clock ends a protection. It has decided again by that clock just before this call.
        if [&subject, &parent].iter().any(|name| state.is_protected(name, since, decision.decided_ms)) {
            failures.push((Invariant::ProtectionIsRespected, "the resource is protected".to_owned()));
        }
        if [&subject, &parent].iter().any(|name| state.has_expired_protection(name, now)) {
            state.scenarios.insert(Scenario::ActionAfterProtectionExpired);
        }
        if state.cluster.topics.get(&subject).is_some_and(|topic| matches!(topic.partition, Partition::Of { .. })) {
            state.scenarios.insert(Scenario::ActionOnPartition);
        }
        let not_due = match decision.consume {
            None => why_never_due(&state, decision, since),
            Some(_) => (decision.verdict != Verdict::Consume).then(|| format!("{} is not an action", decision.verdict)),
        };
        failures.extend(not_due.map(|why| (Invariant::ActionIsDue, why)));
        for (invariant, why) in failures {
            state.record_violation(invariant, format!("{} {subject}: {why}", decision.verdict));
        }
    }

    async fn execute_on_topic(&self, decision: &Decision) -> Result<Effect> {
        let name = decision.subject.clone();
        let (mut effect, mut loaded_by_action) = (Effect::default(), false);
        // Closes when this action ends. A call that arrives later loads the topic, and no executor unloads it.
        let connection = Connection::open(&self.0);
        let id = connection.id;
        let done = async {
            if decision.verdict == Verdict::ExpireThenTrim {
                for expire in decision.expire.clone() {
                    let name = name.clone();
                    self.request("expire", move |state| {
                        let now = state.now_ms();
                        state.cluster.expire(&name, &expire.subscription, expire.ttl_s, now);
                        state.excuse(&name, id);
                        state.record_topic(&name);
                    })
                    .await?;
                    loaded_by_action = true;
                }
            }
            let name = name.clone();
            self.request("trim", move |state| {
                let now = state.now_ms();
                state.log_line("broker", format_args!("trims {name}"));
                state.cluster.trim(&name, now);
                state.excuse(&name, id);
                state.record_topic(&name);
            })
            .await
        };
        let done = done.await;
        // As in the real target, a call that the broker rejected has not loaded the topic.
        if loaded_by_action || !matches!(&done, Err(e) if e.class() != Class::Transient) {
            self.close(&decision.subject, &mut effect).await;
        }
        done.map(|()| effect)
    }

    /// Unloads a topic, unless a client has started to use it.
    async fn close(&self, subject: &str, effect: &mut Effect) {
        let name = subject.to_owned();
        let closed = self.request("close", move |state| {
            let now = state.now_ms();
            if !state.used.contains(&name) {
                state.cluster.close(&name, 0, now);
                state.record_topic(&name);
            }
        });
        match closed.await {
            Ok(()) => effect.unloaded = true,
            Err(e) => {
                self.0.world.lock().excused.insert(subject.to_owned());
                effect.notes.push(format!("the topic was not closed again: {e}"));
            }
        }
    }

    async fn execute_on_subscriber(&self, decision: &Decision) -> Result<Effect> {
        let skipped = |rule: &'static str, says: &str, stood_at| Effect {
            skipped: Some(Skipped { rule, says: says.to_owned(), alive: true }),
            stood_at,
            ..Effect::default()
        };
        let Some(consume) = decision.consume.clone() else {
            return Err(TargetError::new(Class::Bug, "acting on a subscriber", "there is nothing to consume"));
        };
        let (log, name) = (consume.log.clone(), consume.subscription.clone());
        // Closes however this action ends. An attachment lasts as long as its connection.
        let connection = Connection::open(&self.0);
        let (topic_name, member_name, id) = (log.clone(), name.clone(), connection.id);
        let attached = self
            .request("attach", move |state| {
                let now = state.now_ms();
                let closed = state.connections.1.contains(&id);
                let member = state.hubs.topics.get_mut(&topic_name)?.members.get_mut(&member_name)?;
                if member.online {
                    member.alive_ms = now;
                }
                let free = !member.online && member.held.is_none() && !closed;
                if free {
                    member.held = Some(id);
                }
                Some(free)
            })
            .await?;
        match attached {
            None => return Ok(skipped("gone", "it does not exist any more", None)),
            Some(false) => return Ok(skipped("online", "its client is attached", None)),
            Some(true) => {}
        }
        let (topic_name, member_name) = (log.clone(), name.clone());
        let position = self
            .request("look", move |state| Some(state.hubs.topics.get(&topic_name)?.members.get(&member_name)?.consumed))
            .await?;
        if position != Some(consume.from.entry) {
            return Ok(skipped("changed", "it stands elsewhere", position.and_then(|at| u64::try_from(at).ok())));
        }
        let process = self.0.name.clone();
        let (topic_name, member_name, to) = (log.clone(), name.clone(), consume.to.entry);
        let subject = decision.subject.clone();
        self.request("consume", move |state| {
            let now = state.now_ms();
            // The hub ignores requests from a closed connection.
            let member = state.hubs.topics.get(&topic_name).and_then(|topic| topic.members.get(&member_name));
            if member.is_none_or(|member| member.held != Some(id)) {
                return;
            }
            if let Some((invariant, why)) = why_move_is_unsafe(state, &topic_name, &member_name, to, now) {
                state.record_violation(invariant, format!("consume {subject}: {why}"));
            }
            state.log_line("hub", format_args!("{process} moves {member_name} of {topic_name} to {to}"));
            state.moved += 1;
            state.hubs.consume(&topic_name, &member_name, to, now);
            state.record_log(&topic_name);
        })
        .await?;
        Ok(Effect { left_at: Some(consume.to), ..Effect::default() })
    }
}

/// A connection to a hub. Dropping it ends its attachments.
struct Connection {
    handle: ProcessHandle,
    id: u64,
}

impl Connection {
    fn open(handle: &ProcessHandle) -> Connection {
        let mut state = handle.world.lock();
        state.connections.0 += 1;
        Connection { handle: handle.clone(), id: state.connections.0 }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let mut state = self.handle.world.lock();
        state.connections.1.insert(self.id);
        for member in state.hubs.topics.values_mut().flat_map(|topic| topic.members.values_mut()) {
            member.held = member.held.filter(|id| *id != self.id);
        }
    }
}

/// Returns why an action on a topic was not due at any time from `since` on, or `None` if it was due.
fn why_never_due(state: &State, decision: &Decision, since: i64) -> Option<String> {
    if !matches!(decision.verdict, Verdict::Trim | Verdict::ExpireThenTrim | Verdict::StartClock) {
        return Some(format!("{} is not an action", decision.verdict));
    }
    let versions = state.topics.get(&decision.subject);
    let seen = versions.into_iter().flat_map(|versions| versions.since(since).flatten());
    // The action needs to have been due at only one moment.
    let why = seen.map(|topic| why_not_due(topic, decision)).reduce(Option::and);
    why.unwrap_or(Some("the topic did not exist".to_owned()))
}

fn why_not_due(topic: &LedgerCandidate, decision: &Decision) -> Option<String> {
    let Some(policies) = topic.policies.present() else { return Some("the topic's policies are unknown".to_owned()) };
    let list = topic.ledgers.present().map_or(&[][..], Vec::as_slice);
    let closed = list.split_last().map_or(&[][..], |(_, closed)| closed);
    let minutes = policies.retention.value.minutes;
    let why = if topic.class != TopicClass::User || topic.shadow || policies.topic_level_unknown.is_some() {
        "the topic is excluded from actions"
    } else if topic.loaded != Loaded::No {
        "the topic is loaded"
    } else if minutes < 0 {
        "the topic's retention is infinite"
    } else if minutes > 0 && closed.first().is_some_and(|info| info.closed_ms <= 0) {
        "the close time of the first ledger is unknown"
    } else if decision.expire.iter().any(|expire| expire.ttl_s != policies.ttl_s.value) {
        "the topic has a different TTL"
    } else {
        return None;
    };
    Some(why.to_owned())
}

/// Returns why a subscriber must not be moved to `to`, or `None` if it may be.
fn why_move_is_unsafe(state: &State, log: &str, name: &str, to: i64, now: i64) -> Option<(Invariant, String)> {
    let topic = state.hubs.topics.get(log)?;
    let member = topic.members.get(name)?;
    let idle = now - member.alive_ms;
    if idle < STALE_S * 1000 - TOLERANCE {
        return Some((
            Invariant::SubscriberIsStale,
            format!("the subscriber was active {} minutes ago", idle / MINUTE),
        ));
    }
    let subject = trimtab_events::subscriber_subject(log, name);
    let marked = state.marked.get(&subject).filter(|(_, progress)| *progress == crate::hubs::progress(member.consumed));
    if marked.is_none_or(|(since, _)| now - since < GRACE_S * 1000 - TOLERANCE) {
        return Some((
            Invariant::GracePeriodIsOver,
            format!("the subscriber was not marked long enough ago: mark {marked:?}, position {}", member.consumed),
        ));
    }
    // The closed range that ends at `to` may be deleted by now. The move must not go beyond the ranges that were closed
    // at the time of the decision.
    let open = topic.ranges.iter().rev().find_map(|(_, end)| *end).unwrap_or(topic.last);
    (to > open).then(|| (Invariant::OpenRangeIsKept, format!("{to} lies in the open range, after {open}")))
}

impl Act for Client {
    fn act<'a>(
        &'a self,
        decision: &'a Decision,
        _seen: &'a Candidate,
        _record: &'a dyn Record,
        _permit: &'a Permit,
    ) -> BoxFuture<'a, Result<Effect>> {
        async move {
            self.check_action_start(decision);
            match decision.consume {
                None => self.execute_on_topic(decision).await,
                Some(_) => self.execute_on_subscriber(decision).await,
            }
        }
        .boxed()
    }

    fn tidy<'a>(
        &'a self,
        decision: &'a Decision,
        seen: &'a Candidate,
        _permit: &'a Permit,
    ) -> BoxFuture<'a, Result<Effect>> {
        async move {
            let mut effect = Effect::default();
            if seen.topic().is_some_and(|topic| topic.loaded != Loaded::No) {
                self.close(&decision.subject, &mut effect).await;
            }
            Ok(effect)
        }
        .boxed()
    }
}
