//! Measures how long an action locks out a Hedwig subscriber, and compares the action rate on one hub with that on two,
//! under the same per-hub rate limit.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::stream::{self, StreamExt};
use trimtab_targets::hedwig::{ActOptions, HedwigAct, HedwigInventory, HubClient, HubOptions, Move, Outcome, Settings};
use trimtab_targets::{Connection, Mode, Permit, RateLimiter, Zk, ZkOptions};
use trimtab_tests::hedwig::{HedwigRig, Part, REGION};

use crate::{Options, measure};

/// The number of concurrent actions.
const CONCURRENCY: usize = 16;

struct Fixture {
    inventory: Arc<HedwigInventory>,
    act: HedwigAct,
    permit: Permit,
}

impl Fixture {
    async fn connect(rig: &HedwigRig, rate: f64) -> Result<Fixture> {
        let pace = Arc::new(RateLimiter::new(0.0).map_err(anyhow::Error::msg)?);
        let zk = Zk::connect(Connection::parse(&format!("zk://{}", rig.zk()))?, ZkOptions::default(), pace).await?;
        let settings = Settings { region: REGION.to_owned(), ..Settings::default() };
        let inventory = Arc::new(HedwigInventory::new(zk, settings));
        let options = ActOptions {
            settle: Duration::from_millis(100),
            attach_rate: rate,
            acquire_rate: 0.0,
            ..ActOptions::default()
        };
        let act = HedwigAct::new(HubClient::new(HubOptions::default())?, inventory.clone(), options)?;
        let permit = Permit::for_mode(Mode::Apply).context("no permit")?;
        Ok(Fixture { inventory, act, permit })
    }

    /// Moves a topic's subscriber and returns how long it was locked out.
    async fn move_subscriber(&self, topic: &str) -> Result<Duration> {
        let seen = self.inventory.read_topic(topic).await?.with_context(|| format!("there is no topic {topic}"))?;
        let hub = seen.owner.present().map(|owner| owner.info.address.to_string());
        let found = seen.subscribers.first().context("the topic has no subscriber")?;
        let request =
            Move { topic, subscriber: &found.id, seen: found.seen, up_to: 100, stood_at: None, hub: hub.as_deref() };
        let (outcome, visit) = self.act.execute(&request, &self.permit).await?;
        ensure!(outcome == Outcome::Consumed, "{topic}: {outcome}");
        visit.held.context("the subscriber was not attached")
    }

    async fn move_all(&self, topics: &[String]) -> Result<(Duration, Vec<Duration>)> {
        let started = Instant::now();
        let held = stream::iter(topics).map(|topic| self.move_subscriber(topic)).buffer_unordered(CONCURRENCY);
        let held: Vec<Result<Duration>> = held.collect().await;
        Ok((started.elapsed(), held.into_iter().collect::<Result<_>>()?))
    }
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let each = usize::try_from(options.number("topics", 60)?)?;
    let rate = options.number("rate", 20)? as f64;
    let rig = HedwigRig::builder().start()?;
    let mut client = rig.client()?;
    // Each hub needs topics for the one-hub run and for the two-hub run.
    let hubs = [Part::Hub1, Part::Hub2];
    let mut topics: [Vec<String>; 2] = Default::default();
    let runtime = tokio::runtime::Runtime::new()?;
    let fixture = runtime.block_on(Fixture::connect(&rig, rate))?;
    for number in 0..each * 8 {
        if topics.iter().all(|topics| topics.len() >= each * 2) {
            break;
        }
        let name = format!("t{number}");
        client.prepare(&name, &["idle"])?;
        client.run(&format!("publish {name} 110"))?;
        let seen = runtime.block_on(fixture.inventory.read_topic(&name))?.context("there is no such topic")?;
        let owner = seen.owner.present().context("the topic has no owner")?.info.address.plain();
        let hub_index =
            hubs.iter().position(|hub| rig.hub_plain(*hub) == owner).context("the topic's owner is an unknown hub")?;
        topics[hub_index].push(name);
    }
    ensure!(topics.iter().all(|topics| topics.len() >= each * 2), "one hub owns nearly all topics");
    let mut held = Vec::new();
    let mut ratios = Vec::new();
    for hub_index in [0, 1] {
        let (alone, first) = runtime.block_on(fixture.move_all(&topics[hub_index][..each / 2]))?;
        topics[hub_index].drain(..each / 2);
        let half = each / 2;
        let [one, two] = &mut topics;
        let together: Vec<String> = one.drain(..half).zip(two.drain(..half)).flat_map(|(a, b)| [a, b]).collect();
        let (both, second) = runtime.block_on(fixture.move_all(&together))?;
        let per_second = |count: usize, took: Duration| count as f64 / took.as_secs_f64();
        println!(
            "  one hub {:.1} acts/s, two hubs {:.1} acts/s, {rate} a second allowed on each",
            per_second(half, alone),
            per_second(together.len(), both)
        );
        ratios.push(per_second(together.len(), both) / per_second(half, alone));
        held.extend(first.into_iter().chain(second).map(|held| held.as_secs_f64() * 1000.0));
    }
    held.sort_by(f64::total_cmp);
    let percentile = |part: f64| held[((held.len() - 1) as f64 * part) as usize];
    println!(
        "FIGURE attach: locked out for {:.1} ms (median), {:.1} ms (95 %), {} acts",
        percentile(0.5),
        percentile(0.95),
        held.len()
    );
    measure::ratio("attach: acts/s on two hubs to one", &ratios, "2; the median time attached at most 100 ms");
    Ok(())
}
