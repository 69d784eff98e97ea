//! Activity outside the workers: the targets' clients, operators and infrastructure incidents.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use trimtab_bus::{Bus, BusOptions, InProcess};
use trimtab_events::{Body, Event, Evidence, Loaded, Partition, Trace, key_of};
use trimtab_runtime::sign::Signer;
use trimtab_state::internal::Stops;

use crate::backends::force_publish;
use crate::cluster::{DAY, End, MINUTE, subject};
use crate::invariant::Invariant;
use crate::process::TARGET;
use crate::protections;
use crate::target::SHARDS;
use crate::world::{EPOCH, State, World};

/// Creates the initial topics. Each covers a different case.
pub(crate) fn create_topics(state: &mut State) {
    const WEEK: i64 = 7 * 24 * 60;
    let old = EPOCH - 30 * DAY;
    let cluster = &mut state.cluster;
    for name in ["a/due-0", "a/due-1", "b/due-2"] {
        cluster.add(name, &[old, old, old], WEEK, 0, End::Caught);
    }
    let count = state.rng.u32(2..4);
    for index in 0..count {
        let name = format!("a/parts-partition-{index}");
        cluster.add(&name, &[old, old], WEEK, 0, End::Caught);
        if let Some(topic) = cluster.topics.get_mut(&subject(&name)) {
            topic.partition = Partition::Of { index, count: Evidence::Present(count) };
        }
    }
    cluster.add("a/young", &[EPOCH - DAY, EPOCH - DAY], WEEK, 0, End::Caught);
    cluster.add("b/expire", &[old, old, old], 10, 3600, End::Start);
    cluster.add("b/clock", &[], 10, 0, End::Caught);
    cluster.add("b/held", &[old, old], WEEK, 0, End::Start);
    cluster.add("a/forever", &[old, old], -1, 0, End::Caught);
    // A close time of 0 means unknown, not 1970.
    cluster.add("a/timeless", &[0, 0, 0], WEEK, 0, End::Caught);
    cluster.add("b/unknown", &[old, old], WEEK, 0, End::Caught);
    cluster.add("b/shadow", &[old, old], WEEK, 0, End::Caught);
    if let Some(topic) = cluster.topics.get_mut(&subject("b/unknown")) {
        topic.policies = Evidence::Unknown("its namespace cannot be read".to_owned());
    }
    if let Some(topic) = cluster.topics.get_mut(&subject("b/shadow")) {
        topic.shadow = true;
    }
    state.hubs.add("hedwig://acme/h/orders", 4, &[("gone", 0), ("here", 25)], EPOCH - DAY);
    state.hubs.add("hedwig://acme/h/mail", 3, &[("both", 7), ("gone", 7)], EPOCH - DAY);
    for name in topics(state) {
        state.record_topic(&name);
    }
    for log in logs(state) {
        state.record_log(&log);
    }
}

/// Returns the names of the Hedwig topics.
fn logs(state: &State) -> Vec<String> {
    state.hubs.topics.keys().cloned().collect()
}

/// Returns the names of the Pulsar topics.
fn topics(state: &State) -> Vec<String> {
    state.cluster.topics.keys().cloned().collect()
}

/// Generates client and operator activity at random intervals until the faults stop.
pub(crate) async fn run_clients(world: World) {
    // Most actions happen in the first scan, so some protections must exist before it.
    for name in [&subject("a/parts-partition-0"), "hedwig://acme/h/mail"].repeat(2) {
        if world.lock().one_in(4) {
            protections::toggle(&world, name).await;
        }
    }
    loop {
        let wait = {
            let mut state = world.lock();
            Duration::from_millis(state.rng.u64(0..600_000))
        };
        sleep(wait).await;
        if world.lock().quiet {
            return;
        }
        run_client_step(&world).await;
    }
}

async fn run_client_step(world: &World) {
    let (what, name, log, amount) = {
        let mut state = world.lock();
        let (names, logs) = (topics(&state), logs(&state));
        let name = names[state.rng.usize(0..names.len())].clone();
        let log = logs[state.rng.usize(0..logs.len())].clone();
        (state.rng.u8(0..9), name, log, state.rng.i64(1..20))
    };
    match what {
        // A client writes to a topic for a while.
        0 | 1 => {
            let used = {
                let mut state = world.lock();
                let now = state.now_ms();
                let free = state.used.insert(name.clone());
                if free {
                    state.log_line("client", format_args!("uses {name}"));
                    state.cluster.load(&name, now);
                    state.record_topic(&name);
                }
                free
            };
            if used {
                let world = world.clone();
                let minutes = u64::try_from(amount).unwrap_or(1);
                tokio::spawn(async move {
                    sleep(Duration::from_secs(60 * minutes)).await;
                    let mut state = world.lock();
                    let now = state.now_ms();
                    state.used.remove(&name);
                    state.cluster.close(&name, amount, now);
                    state.log_line("client", format_args!("leaves {name}"));
                    state.record_topic(&name);
                });
            }
        }
        // An operator changes a policy.
        2 => {
            let mut state = world.lock();
            let (now, ttl) = (state.now_ms(), state.rng.bool());
            let drawn = *state.rng.choice(&[0, 10, 60, 7 * 24 * 60, -1][..]).unwrap_or(&0);
            state.log_line("owner", format_args!("changes policies of {name}: {drawn}, ttl {ttl}"));
            if let Some(topic) = state.cluster.topics.get_mut(&name)
                && let Evidence::Present(policies) = &mut topic.policies
            {
                match ttl {
                    true => policies.ttl_s.value = drawn.max(0) * 60,
                    false => policies.retention.value.minutes = drawn,
                }
            }
            state.cluster.touch(&name, now);
            state.record_topic(&name);
        }
        // A subscriber reconnects for a while and consumes some or all of its backlog.
        3..=5 => {
            let member = {
                let mut state = world.lock();
                let members = state.hubs.topics[&log].members.keys().cloned().collect::<Vec<_>>();
                members[state.rng.usize(0..members.len())].clone()
            };
            let world = world.clone();
            tokio::spawn(async move { reconnect_subscriber(&world, &log, &member, amount).await });
        }
        // Messages are published.
        6 => {
            let mut state = world.lock();
            let now = state.now_ms();
            state.hubs.publish(&log, now);
            state.record_log(&log);
        }
        // A topic is deleted or created.
        7 => {
            let mut state = world.lock();
            let now = state.now_ms();
            if name.contains("due") && state.cluster.topics.remove(&name).is_some() {
                state.log_line("owner", format_args!("deletes {name}"));
                state.used.remove(&name);
                state.record_topic(&name);
            } else {
                let name = format!("a/new-{amount}");
                if !state.cluster.topics.contains_key(&subject(&name)) {
                    state.log_line("owner", format_args!("creates {name}"));
                    state.cluster.add(&name, &[now - 10 * MINUTE], 10, 0, End::Caught);
                    state.record_topic(&subject(&name));
                }
            }
        }
        // An operator adds or removes a protection.
        _ => protections::toggle(world, if amount % 2 == 0 { &name } else { &log }).await,
    }
}

async fn reconnect_subscriber(world: &World, log: &str, name: &str, messages: i64) {
    // The client retries while an action is attached in its place.
    for _ in 0..20 {
        {
            let mut state = world.lock();
            let member = state.hubs.topics.get_mut(log).and_then(|topic| topic.members.get_mut(name));
            let Some(member) = member.filter(|member| !member.online) else { return };
            if member.held.is_none() {
                member.online = true;
                break;
            }
        }
        sleep(Duration::from_secs(10)).await;
    }
    for _ in 0..3 {
        sleep(Duration::from_secs(60)).await;
        let mut state = world.lock();
        let now = state.now_ms();
        let Some(member) = state.hubs.topics.get_mut(log).and_then(|topic| topic.members.get_mut(name)) else { return };
        let to = member.consumed + messages / 3;
        if messages > 3 {
            member.alive_ms = now;
            state.hubs.consume(log, name, to, now);
            state.log_line("client", format_args!("{name} of {log} consumes up to {to}"));
            state.record_log(log);
        }
    }
    let mut state = world.lock();
    if let Some(member) = state.hubs.topics.get_mut(log).and_then(|topic| topic.members.get_mut(name)) {
        member.online = false;
    }
}

/// Periodically lets brokers trim their loaded topics and hubs collect consumed ranges.
pub(crate) async fn collect_garbage(world: World) {
    loop {
        sleep(Duration::from_secs(300)).await;
        let mut state = world.lock();
        let now = state.now_ms();
        for name in topics(&state) {
            if state.cluster.topics[&name].loaded == Loaded::Yes {
                state.cluster.trim(&name, now);
                state.record_topic(&name);
            }
        }
        for log in logs(&state) {
            if !state.hubs.collect(&log, now).is_empty() {
                state.record_log(&log);
            }
        }
    }
}

/// Confirms the unplanned changes. The simulated broker makes none, so each must be the work of the topic's owner.
pub(crate) async fn resume_target(world: &World, stops: Stops<'_>) {
    for stop in stops.all().await.expect("the in-memory store does not fail") {
        stops.confirm(std::slice::from_ref(&stop)).await.expect("the in-memory store does not fail");
        let mut state = world.lock();
        state.log_line("operator", format_args!("resumes after {}: {}", stop.subject, stop.found));
        let versions = state.topics.get(&stop.subject).into_iter().flat_map(|versions| versions.since(0));
        let policies: Vec<_> = versions.map(|topic| topic.map(|topic| &topic.policies)).collect();
        if policies.windows(2).all(|pair| pair[0] == pair[1]) {
            state.record_violation(Invariant::DueWorkIsDone, format!("without a cause, {stop}"));
        }
    }
}

/// The offset of a nearly correct clock, in milliseconds.
const NEAR_MS: Range<i64> = -120_000..120_000;
/// The offsets of a clock that is far off: 2 hours, 1 day and 400 days, in either direction.
const FAR_MS: [i64; 6] = [-34_560_000_000, -86_400_000, -7_200_000, 7_200_000, 86_400_000, 34_560_000_000];

/// Draws a clock offset in milliseconds.
pub(crate) fn draw_clock_offset(rng: &mut fastrand::Rng, far_off: bool) -> i64 {
    match far_off && rng.bool() {
        true => *rng.choice(&FAR_MS[..]).unwrap_or(&0),
        false => rng.i64(NEAR_MS),
    }
}

/// Injects pauses, clock jumps, crashes, lost leases, lost queues and forged decisions.
pub(crate) async fn inject_incidents(world: World) {
    let minutes = world.lock().fault_profile.incident_minutes;
    if minutes == 0 {
        return;
    }
    loop {
        let wait = world.lock().rng.u64(0..u64::from(minutes) * 120);
        sleep(Duration::from_secs(wait)).await;
        if world.lock().quiet {
            return;
        }
        let mut lost = None;
        let forged = {
            let mut state = world.lock();
            let count = state.procs.len();
            let one = state.rng.usize(0..count);
            match state.rng.u8(0..6) {
                0 => {
                    let until = Duration::from_millis(state.rng.u64(1_000..300_000));
                    let proc = &mut state.procs[one];
                    proc.paused = Some(Instant::now() + until);
                    let name = proc.name.clone();
                    state.log_line("incident", format_args!("{name} is paused for {} ms", until.as_millis()));
                    None
                }
                1 => {
                    let far_off = state.procs[one].far_off;
                    let ahead = draw_clock_offset(&mut state.rng, far_off);
                    state.procs[one].ahead_ms = ahead;
                    let name = state.procs[one].name.clone();
                    state.log_line("incident", format_args!("the clock of {name} is {ahead} ms ahead"));
                    None
                }
                2 => {
                    let proc = &mut state.procs[one];
                    let (name, crash) = (proc.name.clone(), proc.crash.clone());
                    if !proc.dead {
                        proc.dead = true;
                        crash.notify_one();
                        state.log_line("incident", format_args!("{name} is killed"));
                    }
                    None
                }
                3 => {
                    let shard = *state.rng.choice(&SHARDS[..]).unwrap_or(&SHARDS[0]);
                    let name = match state.rng.bool() {
                        true => format!("scan.{TARGET}"),
                        false => format!("shard.{TARGET}.{}", key_of(TARGET, shard)),
                    };
                    state.log_line("incident", format_args!("the lease {name} is lost"));
                    world.store.lose_lease(&name);
                    None
                }
                4 if state.rng.u8(0..4) == 0 => {
                    state.log_line("incident", format_args!("all queues are lost"));
                    lost = Some(std::mem::replace(&mut state.bus, new_bus()));
                    None
                }
                _ => forge_decision(&mut state),
            }
        };
        if let Some(bus) = lost {
            bus.close().await;
        }
        if let Some(event) = forged {
            force_publish(&world, &event).await;
        }
    }
}

/// Creates a bus with a delivery limit so high that only the workers dead-letter events.
pub(crate) fn new_bus() -> Arc<InProcess> {
    Arc::new(InProcess::new(BusOptions { max_deliver: 1_000, ..BusOptions::default() }))
}

/// Forges a decision from a published one, as a client with write access to the queues could. It has a new ID and
/// possibly another subject, and is unsigned, signed with an untrusted key, or carries the original signature.
fn forge_decision(state: &mut State) -> Option<Event> {
    let decisions: Vec<Event> =
        state.seen_events.iter().filter(|event| &*event.kind == "dev.trimtab.decision.v1").cloned().collect();
    let event = state.rng.choice(&decisions).cloned()?;
    let Ok(Body::Decision(mut decision)) = event.body() else { return None };
    let other = state.rng.u128(..);
    decision.id = uuid::Uuid::from_u128(other);
    let names = topics(state);
    if decision.consume.is_none() && state.rng.bool() {
        decision.subject = state.rng.choice(&names).cloned()?;
    }
    let key = format!("{}/{}", decision.id, decision.scan.id);
    let at = trimtab_runtime::clock::timestamp(state.now_ms());
    let id = decision.id.to_string();
    let mut forged = Event::new(id, &event.source, &event.target, at, Trace::default(), decision).ok()?;
    match state.rng.u8(0..3) {
        0 => {}
        1 => {
            forged.signer.clone_from(&event.signer);
            forged.signature.clone_from(&event.signature);
            forged.proof.clone_from(&event.proof);
        }
        _ => Signer::ephemeral().sign(&mut forged).ok()?,
    }
    state.log_line("incident", format_args!("forged decision {key} for {}", forged.subject));
    state.forged.insert(key);
    Some(forged)
}

/// Returns the topics that are loaded although no client uses them and no known race explains it.
pub(crate) fn leaked_topics(state: &State) -> Vec<String> {
    let open = |(name, topic): (&String, &trimtab_events::LedgerCandidate)| {
        let open = topic.loaded == Loaded::Yes && !state.used.contains(name) && !state.excused.contains(name);
        open.then(|| name.clone())
    };
    state.cluster.topics.iter().filter_map(open).collect()
}
