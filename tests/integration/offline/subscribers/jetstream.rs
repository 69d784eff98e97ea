//! JetStream verdicts and their reasons, and the effect of actions on a per-message model of a stream.

use std::cell::Cell;
use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::test_runner::TestRunner;
use trimtab_events::{
    Aged, Decision, DeliverPolicy, Evidence, JetStreamConsumer, JetStreamStream, Log, Mark, StreamOwner,
    StreamRetention, SubscriberCandidate, SubscriberClass, Verdict,
};
use trimtab_policy::{Action, Policy, PolicyConfig, Rule, Trust, abridge, narrow, reinstate};

use super::builders::*;

/// A rule with an idle time of 3 days and no grace period that allows unguarded actions.
fn unguarded_rule() -> Rule {
    Rule { allow_unguarded: true, ..rule() }
}

fn stream_mut(log: &mut SubscriberCandidate) -> &mut JetStreamStream {
    match &mut log.log {
        Log::JetStream(stream) => stream,
        other => panic!("{other:?}"),
    }
}

fn consumer_mut(log: &mut SubscriberCandidate, index: usize) -> &mut JetStreamConsumer {
    match &mut stream_mut(log).consumers[index] {
        Evidence::Present(consumer) => consumer,
        other => panic!("{other:?}"),
    }
}

/// `active` is at the end, and `old` stopped at sequence 20 long ago.
fn one_abandoned() -> SubscriberCandidate {
    stream(vec![("active", consumer(1_000, 0), 0), ("old", consumer(20, 980), 10)])
}

fn target_sequence(decision: &Decision) -> i64 {
    decision.consume.as_ref().map_or(-1, |consume| consume.to.entry)
}

#[test]
fn abandoned_consumer_moves_to_the_observed_end() {
    let mut log = one_abandoned();
    stream_mut(&mut log).first = 21;
    stream_mut(&mut log).messages = 980;
    stream_mut(&mut log).bytes = 98_000;
    let decisions = decide_checked(&log, vec![unguarded_rule()]);
    assert_eq!(decisions[0].verdict.name(), "nothing", "{:?}", decisions[0].reasons);
    let old = &decisions[1];
    assert_eq!((old.verdict.name(), old.bytes, old.ledgers.len()), ("consume", 98_000, 0));
    let consume = old.consume.as_ref().unwrap();
    assert_eq!(
        (consume.from.to_string(), consume.to.to_string(), consume.messages),
        ("0:20".into(), "0:1000".into(), 980)
    );
    assert_eq!(old.subject, "jetstream://acme/ORDERS?subscription=old");
}

#[test]
fn deletion_discards_the_whole_backlog_beside_a_slow_consumer() {
    let log = stream(vec![("slow", consumer(100, 900), 0), ("old", consumer(20, 980), 10)]);
    for (action, messages) in [(Action::Reclaim, 80), (Action::Delete, 980)] {
        let old = decide_checked(&log, vec![Rule { action, ..unguarded_rule() }]).remove(1);
        assert_eq!((old.bytes, old.consume.unwrap().messages), (8_000, messages));
    }
}

#[test]
fn messages_that_a_sharer_has_acknowledged_out_of_order_count_as_freed() {
    let almost_done = JetStreamConsumer { ack_pending: 1, delivered: 1_000, ..consumer(800, 0) };
    let log = stream(vec![("a", consumer(0, 1_000), 10), ("b", consumer(500, 500), 10), ("c", almost_done, 10)]);
    let decisions = decide_checked(&log, vec![unguarded_rule()]);
    assert_eq!(Vec::from_iter(decisions.iter().map(|one| one.bytes)), [50_000, 49_900, 100]);
}

/// An action that the server does not guard is proposed only if a rule allows it explicitly.
#[test]
fn stale_consumer_is_only_reported_without_allow_unguarded() {
    for action in [Action::Reclaim, Action::Delete, Action::Report] {
        let guarded_rule = Rule { action, ..rule() };
        assert_eq!(verdicts(&one_abandoned(), vec![guarded_rule.clone()]), ["nothing", "report"], "{action:?}");
        let reasons = reasons(&one_abandoned(), vec![guarded_rule], 1);
        assert!(reasons.contains("95.7 KiB could be freed"), "{reasons}");
        assert_eq!(reasons.contains("allow_unguarded"), action != Action::Report, "{reasons}");
    }
    let guarded_rule = Rule { action: Action::Report, ..unguarded_rule() };
    assert_eq!(verdicts(&one_abandoned(), vec![guarded_rule])[1], "report");
    assert_eq!(
        verdicts(&one_abandoned(), vec![Rule { action: Action::Delete, ..unguarded_rule() }])[1],
        "delete-subscription"
    );
    assert_eq!(verdicts(&one_abandoned(), vec![])[1], "keep", "no consumer is stale without a rule");
}

#[test]
fn each_exempt_consumer_has_its_reason() {
    type Change = fn(&mut SubscriberCandidate);
    let cases: [(&str, &str, &str, Change); 17] = [
        ("keep", "paused", "until it is resumed", |log| consumer_mut(log, 1).paused_until_ms = Some(NOW + 1000)),
        ("keep", "inactive-threshold", "after 1 hour", |log| {
            consumer_mut(log, 1).inactive_threshold_ms = Some(3_600_000)
        }),
        ("keep", "protected", "trimtab.keep = \"billing\"", |log| consumer_mut(log, 1).keep = Some("billing".into())),
        ("keep", "protected", "trimtab.keep = \"\"", |log| stream_mut(log).keep = Some(String::new())),
        ("skip", "protected", "internal to the NATS server", |log| stream_mut(log).owner = StreamOwner::System),
        ("skip", "protected", "belongs to trimtab", |log| stream_mut(log).owner = StreamOwner::Trimtab),
        ("skip", "protected", "mirror or source", |log| log.subscribers[1].class = SubscriberClass::System),
        ("skip", "work-queue", "until a consumer acknowledges it", |log| {
            stream_mut(log).retention = StreamRetention::WorkQueue
        }),
        ("skip", "unknown", "retention policy that this trimtab release does not know", |log| {
            stream_mut(log).retention = StreamRetention::Unknown
        }),
        ("nothing", "limits", "holds no data", |log| stream_mut(log).retention = StreamRetention::Limits),
        ("nothing", "sealed", "no message can be removed", |log| stream_mut(log).sealed = true),
        ("nothing", "caught-up", "has acknowledged all its messages", |log| consumer_mut(log, 1).pending = 0),
        ("keep", "online", "a client is connected", |log| log.subscribers[1].connected = Evidence::Present(1)),
        ("skip", "unknown", "a node is down", |log| {
            stream_mut(log).consumers[1] = Evidence::Unknown("a node is down".into());
        }),
        ("skip", "unknown", "consumers were not read", |log| drop(stream_mut(log).consumers.pop())),
        ("skip", "unknown", "sequence numbers exceed", |log| stream_mut(log).last = u64::MAX),
        ("keep", "activity", "first observation", |log| log.subscribers[1].history = None),
    ];
    for (verdict, rule, text, change) in cases {
        let mut log = one_abandoned();
        change(&mut log);
        for action in [Action::Reclaim, Action::Delete] {
            let decision = decide_checked(&log, vec![Rule { action, ..unguarded_rule() }]).pop().unwrap();
            let reason = &decision.reasons[0];
            assert_eq!((decision.verdict.name(), reason.rule.as_ref()), (verdict, rule), "{reason:?}");
            assert!(reason.says.contains(text), "{}", reason.says);
        }
    }
}

/// Servers keep `last_active` only in memory, so after a restart its absence proves nothing, whatever a rule trusts.
#[test]
fn missing_activity_time_does_not_count_as_idle() {
    let field = || vec![Rule { trust: Trust::Field, ..unguarded_rule() }];
    let mut log = one_abandoned();
    log.subscribers[1].stored_ms = 0;
    assert_eq!(verdicts(&log, field())[1], "keep");
    assert!(reasons(&log, field(), 1).contains("does not keep it across a restart"));
    let long_ago = NOW - 9 * DAY;
    consumer_mut(&mut log, 1).last_active_ms = Some(long_ago);
    (log.subscribers[1].stored_ms, log.subscribers[1].alive_ms) = (long_ago, long_ago);
    assert_eq!(verdicts(&log, field())[1], "consume");
    // The stored time can only shorten the idle time that scans observed.
    (log.subscribers[1].stored_ms, log.subscribers[1].alive_ms) = (NOW - DAY, NOW - DAY);
    assert_eq!(verdicts(&log, vec![unguarded_rule()])[1], "keep");
}

#[test]
fn move_stops_at_the_backlog_of_other_consumers() {
    // A slow, active consumer is at 500 of 1,000, so the stale one moves no further.
    let log = stream(vec![("old", consumer(20, 980), 10), ("slow", consumer(500, 500), 0)]);
    let decisions = decide_checked(&log, vec![unguarded_rule()]);
    assert_eq!(
        (decisions[0].verdict.name(), target_sequence(&decisions[0]), decisions[0].bytes),
        ("consume", 500, 48_000)
    );
    // An active consumer is further behind, so a move would free nothing.
    let log = stream(vec![("old", consumer(20, 980), 10), ("slow", consumer(10, 990), 0)]);
    let decisions = decide_checked(&log, vec![unguarded_rule()]);
    assert_eq!(decisions[0].verdict.name(), "blocked");
    assert_eq!(decisions[0].holder.as_ref().map(|holder| holder.cursor.as_str()), Some("slow"));
    // An active consumer with one old unacknowledged message holds only that message.
    let mut log = stream(vec![("old", consumer(20, 980), 10), ("stuck", consumer(4, 0), 0)]);
    (consumer_mut(&mut log, 1).delivered, consumer_mut(&mut log, 1).ack_pending) = (1_000, 1);
    let decisions = decide_checked(&log, vec![unguarded_rule()]);
    assert_eq!(
        (decisions[0].verdict.name(), target_sequence(&decisions[0]), decisions[0].bytes),
        ("consume", 1_000, 97_900)
    );
    // A consumer with an unknown state may be at any position.
    stream_mut(&mut log).consumers[1] = Evidence::Unknown("its node is down".into());
    assert_eq!(verdicts(&log, vec![unguarded_rule()])[0], "skip");
}

#[test]
fn consumer_with_a_disjoint_filter_does_not_block_a_move() {
    let filtered = |floor, pending, filter: &str| JetStreamConsumer {
        filters: vec![filter.to_owned()],
        ..consumer(floor, pending)
    };
    let with = |other: &str| {
        let log = stream(vec![("old", filtered(20, 300, "orders.a"), 10), ("slow", filtered(5, 300, other), 0)]);
        verdicts(&log, vec![unguarded_rule()])[0]
    };
    assert_eq!(with("orders.b"), "consume");
    assert_eq!(with("orders.a"), "blocked");
    assert_eq!(with("orders.*"), "blocked");
    assert_eq!(with(">"), "blocked");
}

#[test]
fn stale_consumers_move_together_and_bytes_count_once() {
    let log = stream(vec![
        ("c", consumer(900, 100), 10),
        ("a", consumer(10, 990), 10),
        ("live", consumer(950, 50), 0),
        ("b", consumer(50, 950), 10),
    ]);
    let decisions = decide_checked(&log, vec![unguarded_rule()]);
    let got: Vec<_> = decisions.iter().map(|d| (d.verdict.name(), target_sequence(d), d.bytes)).collect();
    assert_eq!(
        got,
        [("consume", 950, 5_000), ("consume", 950, 4_000), ("keep", -1, 0), ("consume", 950, 85_000)],
        "freed bytes are counted once"
    );
    // A consumer that is only reported keeps holding its messages.
    let report = Rule { subscriptions: vec!["a".into()], action: Action::Report, ..unguarded_rule() };
    assert_eq!(verdicts(&log, vec![report, unguarded_rule()]), ["blocked", "report", "keep", "blocked"]);
}

#[test]
fn consumer_in_its_grace_period_is_marked_and_still_holds_data() {
    let with_grace = Rule { grace_s: Some(86_400), ..unguarded_rule() };
    let mut log = stream(vec![("a", consumer(10, 990), 10), ("b", consumer(50, 950), 10)]);
    assert_eq!(verdicts(&log, vec![with_grace.clone()]), ["mark", "mark"]);
    let mark = |log: &mut SubscriberCandidate, index: usize| {
        let progress = log.subscribers[index].progress.present().unwrap().clone();
        log.subscribers[index].mark = Some(Mark { subject: "x".into(), marked_ms: NOW - 2 * DAY, progress });
    };
    mark(&mut log, 1);
    assert_eq!(verdicts(&log, vec![with_grace.clone()]), ["mark", "keep"], "a still holds what b would release");
    mark(&mut log, 0);
    assert_eq!(verdicts(&log, vec![with_grace]), ["consume", "consume"]);
}

#[test]
fn unmovable_consumer_leads_to_a_purge_below_active_consumers() {
    for deliver in [DeliverPolicy::New, DeliverPolicy::Last, DeliverPolicy::LastPerSubject, DeliverPolicy::Unknown] {
        let old = JetStreamConsumer { deliver, ..consumer(20, 980) };
        let mut log = stream(vec![("old", old, 10), ("slow", consumer(500, 500), 0)]);
        let decisions = decide_checked(&log, vec![unguarded_rule()]);
        assert_eq!((decisions[0].verdict, target_sequence(&decisions[0])), (Verdict::Purge, 500), "{deliver:?}");
        // Every consumer limits a purge, regardless of its filter, including for messages that exceeded `max_deliver`.
        let mut poisoned = log.clone();
        (consumer_mut(&mut poisoned, 1).pending, consumer_mut(&mut poisoned, 1).delivered) = (0, 1_000);
        consumer_mut(&mut poisoned, 1).filters = vec!["other".into()];
        assert_eq!(target_sequence(&decide_checked(&poisoned, vec![unguarded_rule()])[0]), 500);
        stream_mut(&mut log).deny_purge = true;
        assert_eq!(verdicts(&log, vec![unguarded_rule()])[0], "report");
        assert_eq!(verdicts(&log, vec![Rule { action: Action::Delete, ..unguarded_rule() }])[0], "delete-subscription");
    }
    for deliver in [DeliverPolicy::All, DeliverPolicy::ByStartSequence, DeliverPolicy::ByStartTime] {
        let mut log = stream(vec![("old", JetStreamConsumer { deliver, ..consumer(20, 980) }, 10)]);
        assert_eq!(verdicts(&log, vec![unguarded_rule()])[0], "consume");
        stream_mut(&mut log).can_reset = false;
        assert_eq!(verdicts(&log, vec![unguarded_rule()])[0], "purge", "the server cannot reset consumers");
    }
}

#[test]
fn consumer_below_min_reclaim_bytes_is_kept() {
    let least = |min_reclaim_bytes| verdicts(&one_abandoned(), vec![Rule { min_reclaim_bytes, ..unguarded_rule() }])[1];
    assert_eq!((least(98_001), least(98_000)), ("keep", "consume"));
}

#[test]
fn revalidation_keeps_the_original_end_position() {
    let mut log = stream(vec![("active", consumer(990, 10), 0), ("old", consumer(20, 980), 10)]);
    let decision = decide_checked(&log, vec![unguarded_rule()]).pop().unwrap();
    assert_eq!(target_sequence(&decision), 990);
    // Since the decision, `active` has consumed 500 new messages and 200 consumers were created.
    (stream_mut(&mut log).last, stream_mut(&mut log).messages) = (1_500, 1_500);
    *consumer_mut(&mut log, 0) = consumer(1_500, 0);
    consumer_mut(&mut log, 1).pending = 1_480;
    for index in 0..200 {
        log.subscribers.push(subscriber(&format!("more{index}"), 0));
        stream_mut(&mut log).consumers.push(Evidence::Present(consumer(1_400, 100)));
    }
    log.subscribers.iter_mut().for_each(|subscriber| subscriber.history = None);
    let again = |mut log: SubscriberCandidate| {
        narrow(&mut log, &decision);
        reinstate(&mut log, &decision);
        assert_eq!(log.subscribers.len(), 1, "only the decision's subscriber is recorded");
        decide_checked(&log, vec![unguarded_rule()]).pop().unwrap()
    };
    let same = again(log.clone());
    assert_eq!(
        (same.verdict, same.consume.as_ref().map(|c| (c.from, c.to))),
        (Verdict::Consume, decision.consume.as_ref().map(|c| (c.from, c.to)))
    );
    // A new consumer that is further behind holds everything.
    let mut lower = log.clone();
    lower.subscribers.push(subscriber("new", 0));
    stream_mut(&mut lower).consumers.push(Evidence::Present(consumer(0, 1_500)));
    assert_eq!(again(lower).verdict, Verdict::Blocked);
    // The stale consumer has consumed a message.
    let mut moved = log.clone();
    moved.subscribers[1].progress = Evidence::Present("ffff".into());
    assert_eq!(again(moved).verdict, Verdict::Keep);
}

/// A worker that creates a consumer at every start leaves hundreds behind.
#[test]
fn many_stale_consumers_move_in_batches_that_fit_an_event() {
    let mut all: Vec<(String, JetStreamConsumer, i64)> =
        (0..587).map(|index| (format!("worker-{index:03}"), consumer(index, 1_000 - index), 10)).collect();
    all.push(("active".into(), consumer(990, 10), 0));
    let mut log = stream(all.iter().map(|(name, consumer, days)| (name.as_str(), consumer.clone(), *days)).collect());
    let mut batches = 0;
    loop {
        let decisions = decide_checked(&log, vec![unguarded_rule()]);
        let acting: Vec<&Decision> = decisions.iter().filter(|decision| decision.verdict.acts()).collect();
        if acting.is_empty() {
            break;
        }
        batches += 1;
        assert!(acting.len() <= 64 && acting.iter().all(|decision| target_sequence(decision) == 990), "{batches}");
        // The abridged candidate in the event leads to the same decisions.
        let mut abridged = log.clone();
        abridge(&mut abridged, &decisions);
        let bytes = serde_json::to_vec(&abridged).unwrap().len();
        assert!(bytes < 100_000, "{bytes} bytes");
        let again = decide_checked(&abridged, vec![unguarded_rule()]);
        let short = |decision: &&Decision| {
            (decision.subject.clone(), decision.verdict, target_sequence(decision), decision.bytes)
        };
        let acting_again: Vec<_> = again.iter().filter(|decision| decision.verdict.acts()).collect();
        assert_eq!(acting_again.iter().map(short).collect::<Vec<_>>(), acting.iter().map(short).collect::<Vec<_>>());
        for (index, decision) in decisions.iter().enumerate().filter(|(_, decision)| decision.verdict.acts()) {
            *consumer_mut(&mut log, index) = consumer(target_sequence(decision).unsigned_abs(), 10);
        }
    }
    assert_eq!(batches, 10, "587 consumers in batches of 64");
}

/// A rule that purges messages older than 1 day.
fn ttl_rule() -> Rule {
    Rule { name: "age".to_owned(), ttl_s: Some(86_400), overrides: true, allow_unguarded: true, ..Rule::default() }
}

/// Returns the decision about the stream itself, if there is one.
fn stream_decision(log: &SubscriberCandidate, rule: Rule) -> Option<Decision> {
    decide_checked(log, vec![rule]).into_iter().find(|decision| decision.subject == log.subject)
}

#[test]
fn expired_messages_are_purged_only_below_every_backlog() {
    let old = |consumers: Vec<(&str, JetStreamConsumer, i64)>| {
        let mut log = stream(consumers);
        stream_mut(&mut log).aged = Some(Aged { age_s: 86_400, first_younger: 601 });
        log
    };
    let log = old(vec![("active", consumer(1_000, 0), 0)]);
    let decision = stream_decision(&log, ttl_rule()).unwrap();
    assert_eq!((decision.verdict, target_sequence(&decision), decision.bytes), (Verdict::Purge, 600, 60_000));
    assert_eq!(decision.consume.as_ref().map(|c| (c.subscription.as_str(), c.from.entry)), Some(("", 0)));
    for rule in [Rule { ttl_s: None, ..ttl_rule() }, Rule { topics: vec!["acme/OTHER".into()], ..ttl_rule() }] {
        assert_eq!(stream_decision(&log, rule), None);
    }
    for (rule, missing) in [
        (Rule { overrides: false, ..ttl_rule() }, "add override = true to"),
        (Rule { allow_unguarded: false, ..ttl_rule() }, "add allow_unguarded = true to"),
    ] {
        let decision = stream_decision(&log, rule).unwrap();
        assert!(decision.verdict == Verdict::Report && decision.reasons[0].says.contains(missing), "{decision:?}");
    }
    // A consumer holds the messages that it has not acknowledged, even if it is idle or they exceeded `max_deliver`.
    for (floor, delivered, pending) in [(100, 100, 900), (100, 1_000, 0)] {
        let behind = JetStreamConsumer { delivered, ..consumer(floor, pending) };
        let decision = stream_decision(&old(vec![("behind", behind, 10)]), ttl_rule()).unwrap();
        assert_eq!((decision.verdict, target_sequence(&decision)), (Verdict::Purge, 100));
    }
    let waits = old(vec![("none", consumer(0, 1_000), 10)]);
    let kept = stream_decision(&waits, ttl_rule()).unwrap();
    assert!(kept.verdict == Verdict::Keep && kept.reasons[0].says.contains("consumer \"none\""), "{kept:?}");
    type Change = fn(&mut SubscriberCandidate);
    let cases: [(&str, Change); 12] = [
        ("keep", |log| stream_mut(log).keep = Some("x".into())),
        ("skip", |log| stream_mut(log).owner = StreamOwner::System),
        ("skip", |log| stream_mut(log).owner = StreamOwner::Trimtab),
        ("skip", |log| stream_mut(log).retention = StreamRetention::WorkQueue),
        ("skip", |log| stream_mut(log).retention = StreamRetention::Unknown),
        ("skip", |log| stream_mut(log).mirror = true),
        ("skip", |log| stream_mut(log).deny_purge = true),
        ("skip", |log| stream_mut(log).aged = None),
        ("skip", |log| stream_mut(log).aged = Some(Aged { age_s: 86_399, first_younger: 601 })),
        ("skip", |log| stream_mut(log).consumers[0] = Evidence::Unknown("away".into())),
        ("nothing", |log| stream_mut(log).aged = Some(Aged { age_s: 86_400, first_younger: 1 })),
        ("nothing", |log| (stream_mut(log).messages, stream_mut(log).first) = (0, 1_001)),
    ];
    for (verdict, change) in cases {
        let mut log = log.clone();
        change(&mut log);
        let decision = stream_decision(&log, ttl_rule()).unwrap();
        assert_eq!(decision.verdict.name(), verdict, "{:?}", decision.reasons);
    }
    // The rule also applies to a stream with limits retention.
    let mut limits = log.clone();
    stream_mut(&mut limits).retention = StreamRetention::Limits;
    assert_eq!(stream_decision(&limits, ttl_rule()).map(|decision| target_sequence(&decision)), Some(600));
    // A rule's retention time or size keeps more, as far as the evidence allows.
    let longer = Rule { retention_s: Some(2 * 86_400), ..ttl_rule() };
    assert_eq!(stream_decision(&log, longer.clone()).map(|decision| decision.verdict), Some(Verdict::Skip));
    let mut older = log.clone();
    stream_mut(&mut older).aged = Some(Aged { age_s: 2 * 86_400, first_younger: 301 });
    assert_eq!(stream_decision(&older, longer.clone()).map(|decision| target_sequence(&decision)), Some(300));
    let policy = Policy::new(PolicyConfig { rules: vec![longer], ..PolicyConfig::default() }, "test").unwrap();
    assert_eq!(policy.ages_out("a", &log.subject), Some(2 * 86_400), "the inventory must look up the longer age");
    let larger = Rule { retention_bytes: Some(60_000), ..ttl_rule() };
    let in_steps = stream_decision(&log, larger).unwrap();
    assert_eq!((target_sequence(&in_steps), in_steps.bytes, in_steps.bytes_to_keep()), (600, 40_000, Some(60_000)));
    let report = Rule { action: Action::Report, ..ttl_rule() };
    assert_eq!(stream_decision(&log, report).map(|decision| decision.verdict), Some(Verdict::Report));
    // Revalidation 1 day later purges no further than the original decision.
    let mut later = log.clone();
    stream_mut(&mut later).aged = Some(Aged { age_s: 86_400, first_younger: 900 });
    narrow(&mut later, &decision);
    assert_eq!(stream_decision(&later, ttl_rule()).map(|decision| target_sequence(&decision)), Some(600));
}

/// A stream as its server stores it, with each consumer's unacknowledged messages.
#[derive(Debug, Clone)]
struct Model {
    subjects: Vec<char>,
    present: BTreeSet<u64>,
    consumers: Vec<ModelConsumer>,
}

#[derive(Debug, Clone)]
struct ModelConsumer {
    filter: Option<char>,
    deliver: DeliverPolicy,
    /// The last delivered sequence.
    delivered: u64,
    /// The delivered messages that are not acknowledged.
    unacked: BTreeSet<u64>,
    idle: bool,
}

impl ModelConsumer {
    fn reads(&self, subject: char) -> bool {
        self.filter.is_none_or(|filter| filter == subject)
    }
}

impl Model {
    fn backlog(&self, reader: &ModelConsumer) -> BTreeSet<u64> {
        let read = |seq: &&u64| reader.reads(self.subjects[(**seq - 1) as usize]);
        let open = |seq: &&u64| **seq > reader.delivered || reader.unacked.contains(seq);
        self.present.iter().filter(read).filter(open).copied().collect()
    }

    fn drop_acknowledged(&mut self) {
        let held: BTreeSet<u64> = self.consumers.iter().flat_map(|reader| self.backlog(reader)).collect();
        self.present.retain(|seq| held.contains(seq));
    }

    fn log(&self) -> SubscriberCandidate {
        let names: Vec<String> = (0..self.consumers.len()).map(|index| format!("c{index}")).collect();
        let consumers = self.consumers.iter().zip(&names).map(|(reader, name)| {
            let backlog = self.backlog(reader);
            let unacked = backlog.iter().filter(|seq| **seq <= reader.delivered).count() as u64;
            let floor = backlog.first().map_or(reader.delivered, |first| (first - 1).min(reader.delivered));
            let consumer = JetStreamConsumer {
                delivered: reader.delivered,
                ack_pending: unacked,
                deliver: reader.deliver,
                filters: reader.filter.iter().map(char::to_string).collect(),
                ..consumer(floor, backlog.len() as u64 - unacked)
            };
            (name.as_str(), consumer, if reader.idle { 10 } else { 0 })
        });
        let mut log = stream(consumers.collect());
        let (first, messages) = (self.present.first().copied(), self.present.len() as u64);
        let last = self.subjects.len() as u64;
        let stream = stream_mut(&mut log);
        (stream.first, stream.last, stream.messages, stream.bytes) =
            (first.unwrap_or(last + 1), last, messages, messages * 100);
        log
    }

    fn execute(&mut self, index: usize, decision: &Decision) {
        let to = target_sequence(decision).unsigned_abs();
        let reader = &mut self.consumers[index];
        match decision.verdict {
            Verdict::Consume => {
                reader.delivered = to;
                reader.unacked.clear();
            }
            Verdict::DeleteSubscription => {
                reader.unacked.clear();
                reader.delivered = u64::MAX;
            }
            Verdict::Purge => self.present.retain(|seq| *seq > to || !reader.reads(self.subjects[(*seq - 1) as usize])),
            other => panic!("{other}"),
        }
        self.drop_acknowledged();
    }
}

fn model() -> impl Strategy<Value = Model> {
    let reader = |last: u64| {
        let filter = prop_oneof![3 => Just(None), 1 => Just(Some('a')), 1 => Just(Some('b'))];
        let deliver = prop_oneof![3 => Just(DeliverPolicy::All), 1 => Just(DeliverPolicy::New)];
        let unacked_set = proptest::collection::btree_set(1..=last, 0..4);
        (filter, deliver, 0..=last, unacked_set, any::<bool>()).prop_map(
            |(filter, deliver, delivered, unacked, idle)| ModelConsumer {
                filter,
                deliver,
                delivered,
                unacked: unacked.into_iter().filter(|seq| *seq <= delivered).collect(),
                idle,
            },
        )
    };
    proptest::collection::vec(prop_oneof![Just('a'), Just('b')], 1..30).prop_flat_map(move |subjects| {
        let last = subjects.len() as u64;
        proptest::collection::vec(reader(last), 1..6).prop_map(move |consumers| {
            let mut model = Model { subjects: subjects.clone(), present: (1..=last).collect(), consumers };
            model.drop_acknowledged();
            model
        })
    })
}

#[test]
fn no_action_deletes_a_message_of_an_active_consumer() {
    check_random_streams(400);
}

/// In either execution order, no action deletes a message that an active consumer still needs, and the actions free
/// something.
fn check_random_streams(cases: u32) {
    let (acted, purged) = (Cell::new(0_u32), Cell::new(0_u32));
    let mut runner = TestRunner::new(ProptestConfig { cases, ..ProptestConfig::default() });
    runner
        .run(&(model(), any::<bool>(), any::<bool>()), |(model, delete, backwards)| {
            let action = if delete { Action::Delete } else { Action::Reclaim };
            let decisions = decide_checked(&model.log(), vec![Rule { action, ..unguarded_rule() }]);
            let mut acting: Vec<(usize, &Decision)> =
                decisions.iter().enumerate().filter(|(_, decision)| decision.verdict.acts()).collect();
            if backwards {
                acting.reverse();
            }
            let mut after = model.clone();
            for (index, decision) in &acting {
                prop_assert!(model.consumers[*index].idle, "{decision:?}");
                after.execute(*index, decision);
                purged.set(purged.get() + u32::from(decision.verdict == Verdict::Purge));
            }
            for (before, now) in model.consumers.iter().zip(&after.consumers).filter(|(before, _)| !before.idle) {
                prop_assert_eq!(model.backlog(before), after.backlog(now));
            }
            let freed = model.present.len() - after.present.len();
            // With gaps in the sequence or filtered consumers, less may be freed than the decision counted.
            let unfiltered = model.consumers.iter().all(|reader| reader.filter.is_none());
            let contiguous = model.present.first().is_none_or(|first| {
                model.present.last().is_some_and(|last| last - first + 1 == model.present.len() as u64)
            });
            prop_assert!(
                acting.is_empty() || freed > 0 || !(unfiltered && contiguous),
                "nothing was freed: {:#?}",
                acting
            );
            acted.set(acted.get() + u32::from(!acting.is_empty()));
            Ok(())
        })
        .unwrap();
    let (acted, purged) = (acted.get(), purged.get());
    assert!(acted > cases / 4 && purged > cases / 20, "too few cases: {acted} acted on, {purged} purged");
}

mod soak {
    #[test]
    fn no_action_deletes_a_message_of_an_active_consumer() {
        super::check_random_streams(2_000);
    }
}
