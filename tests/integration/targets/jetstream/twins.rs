//! Builds the same random streams on two servers and applies trimtab to one. Every reader that was not planned as stale
//! must receive the same messages from both.
//!
//! Each seed is one stream with its consumers and copies.

use std::collections::{BTreeMap, BTreeSet};

use futures::StreamExt;
use serde_json::{Value, json};
use trimtab_tests::eventually;
use trimtab_tests::time::let_pass_async;

use super::fixture::Fixture;
use super::operator::{Operator, STALE, TTL, rule};

const MESSAGES: u64 = 24;
const SUBJECTS: [&str; 3] = ["x.a", "x.b", "y.a"];
/// Filters, and the subjects that they match.
const FILTERS: [(&[&str], &[usize]); 7] = [
    (&[], &[0, 1, 2]),
    (&["x.a"], &[0]),
    (&["x.b"], &[1]),
    (&["y.a"], &[2]),
    (&["x.*"], &[0, 1]),
    (&["*.a"], &[0, 2]),
    (&["x.b", "y.a"], &[1, 2]),
];

#[derive(Debug)]
struct Consumer {
    name: String,
    filter: usize,
    deliver_policy: &'static str,
    /// If positive, its first message reaches this `max_deliver`.
    max_deliver: u64,
    /// The percentage of its messages that it acknowledges.
    progress: usize,
    /// Whether it leaves its first message unacknowledged.
    in_flight: bool,
}

#[derive(Debug)]
struct StreamCopy {
    name: String,
    filter: usize,
    mirror: bool,
    /// A source that is full after this many messages.
    capacity: Option<usize>,
}

#[derive(Debug)]
struct Scenario {
    stream: String,
    retention: &'static str,
    storage: &'static str,
    /// The subject of each message.
    subjects: Vec<usize>,
    consumers: Vec<Consumer>,
    copies: Vec<StreamCopy>,
}

/// What each reader gets, by its name.
type Received = BTreeMap<String, Vec<u64>>;

impl Scenario {
    fn random(seed: u64) -> Scenario {
        let mut rng = fastrand::Rng::with_seed(seed);
        let (kind, retention) =
            [("RELEASE", "interest"), ("AGED", "limits"), ("RELEASE", "interest"), ("DELETE", "interest")]
                [seed as usize % 4];
        let consumer = |index: usize, rng: &mut fastrand::Rng| {
            let stale = retention == "interest" && (index == 0 || rng.usize(..4) == 0);
            let max_deliver = [0, 0, 0, 0, 0, 0, 1, 2][rng.usize(..8)];
            Consumer {
                name: format!("{}{index}", if stale { "stale" } else { "live" }),
                filter: rng.usize(..FILTERS.len()),
                deliver_policy: if rng.bool() { "all" } else { "new" },
                max_deliver,
                progress: if stale { rng.usize(..30) } else { rng.usize(30..130).min(100) },
                in_flight: max_deliver == 0 && rng.usize(..5) == 0,
            }
        };
        let copy = |index: usize, rng: &mut fastrand::Rng| {
            let mirror = rng.usize(..3) == 0;
            let capacity = (!mirror && rng.usize(..3) > 0).then(|| rng.usize(1..12));
            StreamCopy { name: format!("COPY{seed}-{index}"), filter: rng.usize(..FILTERS.len()), mirror, capacity }
        };
        Scenario {
            stream: format!("{kind}{seed}"),
            retention,
            storage: if rng.usize(..4) == 0 { "memory" } else { "file" },
            // Each subject has at least two messages.
            subjects: (0..MESSAGES as usize).map(|index| if index < 6 { index % 3 } else { rng.usize(..3) }).collect(),
            consumers: (0..rng.usize(1..5)).map(|index| consumer(index, &mut rng)).collect(),
            copies: (0..rng.usize(..3)).map(|index| copy(index, &mut rng)).collect(),
        }
    }

    fn subject(&self, suffix: &str) -> String {
        format!("{}.{suffix}", self.stream)
    }

    fn filters(&self, filter: usize) -> Vec<String> {
        FILTERS[filter].0.iter().map(|suffix| self.subject(suffix)).collect()
    }

    fn matching(&self, filter: usize) -> Vec<u64> {
        (1..=MESSAGES).filter(|seq| FILTERS[filter].1.contains(&self.subjects[*seq as usize - 1])).collect()
    }

    async fn publish(&self, fixture: &Fixture, subject: usize, number: u64) {
        let request = async_nats::Request::new().payload(number.to_string().into()).timeout(Some(eventually::LIMIT));
        fixture.client.send_request(self.subject(SUBJECTS[subject]), request).await.unwrap();
    }

    /// Returns the acknowledgement subjects of the messages in flight.
    async fn build(&self, fixture: &Fixture) -> BTreeMap<String, Vec<async_nats::Subject>> {
        let stream = &self.stream;
        let config = json!({ "subjects": [self.subject(">")], "retention": self.retention, "storage": self.storage });
        fixture.stream(stream, config).await;
        for consumer in &self.consumers {
            let config = json!({
                "filter_subjects": self.filters(consumer.filter), "deliver_policy": consumer.deliver_policy,
                "max_deliver": consumer.max_deliver, "ack_wait": super::fixture::seconds(3_600),
            });
            fixture.consumer(stream, &consumer.name, config).await;
        }
        for (seq, subject) in (1..).zip(&self.subjects) {
            self.publish(fixture, *subject, seq).await;
        }
        let mut in_flight = BTreeMap::new();
        for Consumer { name, filter, max_deliver, progress, in_flight: holds_one, .. } in &self.consumers {
            let mut left = self.matching(*filter).len();
            fixture.await_info(stream, name, "num_pending", left).await;
            let mut acknowledged = left * progress / 100;
            if *max_deliver > 0 {
                fixture.reject(stream, name, 1, *max_deliver).await;
                (left, acknowledged) = (left - 1, acknowledged.max(1));
            } else if *holds_one {
                in_flight.insert(name.clone(), fixture.pull(stream, name, 1).await);
                left -= 1;
            }
            if acknowledged > 0 {
                fixture.answer(fixture.pull(stream, name, acknowledged.min(left)).await, "+ACK").await;
            }
        }
        // Copies come last: before 2.14, what they get from an interest stream otherwise depends on timing.
        let stored = fixture.stored(stream, MESSAGES).await;
        for copy in &self.copies {
            let transforms: Vec<Value> = self.filters(copy.filter).iter().map(|src| json!({ "src": src })).collect();
            let link = json!({ "name": stream, "subject_transforms": transforms });
            let mut config = json!({ "subjects": [], "retention": "limits" });
            (config["mirror"], config["sources"]) =
                if copy.mirror { (link, Value::Null) } else { (Value::Null, json!([link])) };
            if let Some(capacity) = copy.capacity {
                (config["max_msgs"], config["discard"]) = (json!(capacity), json!("new"));
            }
            fixture.stream(&copy.name, config).await;
            let available = self.matching(copy.filter).into_iter().filter(|seq| stored.contains(seq)).count();
            fixture.await_messages(&copy.name, available.min(copy.capacity.unwrap_or(usize::MAX)) as u64).await;
        }
        in_flight
    }

    /// The numbers in a copy's messages, and whether a marker that was published after all of them has arrived.
    async fn copied(&self, fixture: &Fixture, copy: &str) -> (Vec<u64>, bool) {
        let stream = async_nats::jetstream::new(fixture.client.clone()).get_stream_no_info(copy).await.unwrap();
        let (mut numbers, mut next) = (Vec::new(), 1);
        while let Ok(message) = stream.get_first_raw_message_by_subject(">", next).await {
            match String::from_utf8_lossy(&message.payload).parse().unwrap() {
                0 => return (numbers, true),
                number => numbers.push(number),
            }
            next = message.sequence + 1;
        }
        (numbers, false)
    }

    async fn receive(
        &self,
        fixture: &Fixture,
        mut in_flight: BTreeMap<String, Vec<async_nats::Subject>>,
        released: &BTreeSet<String>,
    ) -> Received {
        let (stream, mut received) = (&self.stream, Received::new());
        let kept = |consumer: &&Consumer| {
            !released.contains(&format!("jetstream://$G/{stream}?subscription={}", consumer.name))
        };
        let stored = fixture.stored(stream, MESSAGES).await;
        for consumer in self.consumers.iter().filter(|consumer| consumer.max_deliver > 0) {
            let dead_letter = self.matching(consumer.filter).into_iter().take(1).filter(|seq| stored.contains(seq));
            received.insert(format!("dead letters of {}", consumer.name), dead_letter.collect());
        }
        for copy in self.copies.iter().filter(|copy| copy.capacity.is_some()) {
            fixture.unblock(&copy.name).await;
        }
        for copy in &self.copies {
            let (numbers, _) = eventually!(async format!("a marker in {}", copy.name), {
                self.publish(fixture, FILTERS[copy.filter].1[0], 0).await;
                // Markers are repeated because an interest stream drops them while an old server reconnects the copy.
                let_pass_async(std::time::Duration::from_millis(500)).await;
                self.copied(fixture, &copy.name).await
            }, |(_, complete)| *complete);
            received.insert(copy.name.clone(), numbers);
        }
        for consumer in self.consumers.iter().filter(kept) {
            fixture.answer(in_flight.remove(&consumer.name).unwrap_or_default(), "-NAK").await;
            let mut sequences = fixture.drain_backlog(stream, &consumer.name, 0).await;
            sequences.retain(|seq| *seq <= MESSAGES);
            sequences.sort_unstable();
            received.insert(consumer.name.clone(), sequences);
        }
        received
    }
}

async fn total_messages(fixture: &Fixture, scenarios: &[Scenario]) -> u64 {
    futures::future::join_all(scenarios.iter().map(|one| fixture.stream_state(&one.stream)))
        .await
        .iter()
        .map(|held| held.0)
        .sum()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn active_readers_receive_the_same_messages_as_without_trimtab() {
    // Seed 9 has a purge on every server version.
    compare_streams([0, 1, 2, 3, 4, 9]).await;
}

mod soak {
    /// `TRIMTAB_STREAM_SEEDS` sets the number of streams (default 40), and `TRIMTAB_STREAM_SEED` the first seed.
    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "needs nats-server"]
    async fn active_readers_receive_the_same_messages_as_without_trimtab() {
        let number = |name, default| std::env::var(name).map_or(default, |text| text.parse::<u64>().unwrap());
        let first = number("TRIMTAB_STREAM_SEED", trimtab_tests::random::SeededRng::new().below(1_000_000));
        super::compare_streams(first..first + number("TRIMTAB_STREAM_SEEDS", 40)).await;
    }
}

async fn compare_streams(seeds: impl IntoIterator<Item = u64>) {
    let scenarios: Vec<Scenario> = seeds.into_iter().map(Scenario::random).collect();
    let (control, treated) = tokio::join!(Fixture::new(), Fixture::new());
    let built = scenarios.iter().map(|one| async { tokio::join!(one.build(&control), one.build(&treated)) });
    let in_flight: Vec<_> = futures::stream::iter(built).buffered(8).collect().await;

    let delete = format!("{STALE}action = \"delete\"\n");
    let operator = Operator::new(&treated, &[rule("AGED*", TTL), rule("DELETE*", &delete), rule("RELEASE*", STALE)]);
    let planned = operator.plan().await.0;
    let applied = operator.apply();
    // Two purges of one stream pause the same consumers, and then one of them is skipped.
    assert!([0, 4].contains(&applied.code) && applied.out.contains(" 0 failed"), "{applied:?}");
    let actions = planned.iter().filter(|decision| decision["decision"].is_object());
    let released: BTreeSet<String> = actions.map(|decision| decision["subject"].as_str().unwrap().to_owned()).collect();
    assert!(released.iter().all(|subject| !subject.contains("=live")), "{released:?}");

    let done = operator.audit().into_iter().filter(|record| record["status"] == "done");
    let verdicts: BTreeSet<String> = done.map(|record| record["verdict"].as_str().unwrap().to_owned()).collect();
    let (before, after) = (total_messages(&control, &scenarios).await, total_messages(&treated, &scenarios).await);
    println!("{} actions ({verdicts:?}) removed {} of {before} messages", released.len(), before - after);
    assert!(verdicts.contains("purge") && verdicts.contains("delete-subscription"), "{verdicts:?}");
    assert!((before - after) * 10 > before, "only {} of {before} messages were reclaimed", before - after);

    let compared = scenarios.iter().zip(in_flight).map(async |(one, (in_control, in_treated))| {
        let (expected, got) =
            tokio::join!(one.receive(&control, in_control, &released), one.receive(&treated, in_treated, &released));
        assert_eq!(got, expected, "{one:#?}");
    });
    futures::stream::iter(compared).buffer_unordered(40).collect::<Vec<()>>().await;
}
