//! The subscriber reconnects, consumes or unsubscribes between any two steps of an action. Every request that the
//! action sends to ZooKeeper or to a hub counts as a step.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, mpsc};

use tokio::runtime::Runtime;
use trimtab_targets::hedwig::Outcome;
use trimtab_tests::eventually;
use trimtab_tests::hedwig::{HedwigClient, HedwigRig, Part};
use trimtab_tests::proxy::frames::{Frame, FrameAction, FrameProxy};

use super::region::{Target, act_options, hub_options, planned_move, target_through_proxy};

/// Counts trimtab's requests, and runs a callback before it forwards a chosen one.
#[derive(Clone, Default)]
struct Tripwire {
    seen: Arc<AtomicU64>,
    armed: Arc<Mutex<Option<(u64, Action)>>>,
}

type Action = Box<dyn FnOnce() + Send>;

impl Tripwire {
    fn arm(&self, after: u64, action: impl FnOnce() + Send + 'static) {
        let at = self.seen.load(Ordering::SeqCst) + after;
        *self.armed.lock().unwrap() = Some((at, Box::new(action)));
    }

    /// Drops the callback, unless it has started.
    fn disarm(&self) {
        *self.armed.lock().unwrap() = None;
    }

    fn hook(&self) -> impl Fn(Frame<'_>) -> FrameAction + Send + Sync + 'static {
        let this = self.clone();
        move |frame| {
            // Session pings arrive at arbitrary times and are not counted.
            let ping = frame.body.len() == 8 && frame.body[4..] == [0, 0, 0, 11];
            if frame.from_client && !ping {
                let number = this.seen.fetch_add(1, Ordering::SeqCst);
                let action = this.armed.lock().unwrap().take_if(|(at, _)| *at <= number);
                if let Some((_, action)) = action {
                    action();
                }
            }
            FrameAction::Pass
        }
    }
}

struct Fixture {
    client: Arc<Mutex<HedwigClient>>,
    target: Target,
    tripwire: Tripwire,
    _proxies: Vec<FrameProxy>,
}

async fn start_fixture(rig: &HedwigRig) -> Fixture {
    let client = Arc::new(Mutex::new(rig.client().unwrap()));
    let tripwire = Tripwire::default();
    let zk = FrameProxy::start(&rig.zk(), tripwire.hook()).unwrap();
    let (mut proxies, mut options) = (Vec::new(), hub_options());
    for hub in [Part::Hub1, Part::Hub2] {
        let proxy = FrameProxy::start(&rig.hub_plain(hub), tripwire.hook()).unwrap();
        options.addresses.insert(rig.hub_plain(hub), proxy.address().to_owned());
        proxies.push(proxy);
    }
    let target = target_through_proxy(zk.address(), options, act_options()).await;
    proxies.push(zk);
    Fixture { client, target, tripwire, _proxies: proxies }
}

/// What the real subscriber does during an action.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Interference {
    ComesOnline,
    TakesSixty,
    Unsubscribes,
}

/// Runs one action and interferes at request number `step`. Returns false if the action ended before that.
async fn run_with_interference(
    fixture: &Fixture,
    topic: &str,
    interference: Interference,
    step: u64,
    held: &mut usize,
) -> bool {
    let Fixture { client, target, tripwire, .. } = fixture;
    {
        let mut client = client.lock().unwrap();
        client.prepare(topic, &["idle"]).unwrap();
        client.run(&format!("publish {topic} 110")).unwrap();
    }
    let seen = target.topic(topic).await;
    let (sender, result) = mpsc::channel();
    let (shared_client, name) = (client.clone(), topic.to_owned());
    tripwire.arm(step, move || {
        let command = match interference {
            Interference::ComesOnline => format!("online {name} {name} idle comeback=false mode=attach"),
            Interference::TakesSixty => format!("consume {name} idle 60 mode=attach end=110"),
            Interference::Unsubscribes => format!("unsubscribe {name} idle"),
        };
        let ran = shared_client.lock().unwrap().run(&command);
        sender.send(ran.map_err(|e| e.to_string())).unwrap();
    });
    let (outcome, visit) = target.act.execute(&planned_move(&seen, "idle", None), &target.permit).await.unwrap();
    tripwire.disarm();
    // The action can end before the callback, because it retries a delayed read on a new connection.
    let client_result = result.recv().ok();
    let mut client = client.lock().unwrap();
    let shown = client.show(topic).unwrap();
    let state = shown.subscribers.get("idle").copied();
    let context =
        format!("{interference:?} at {step}: {outcome:?} {visit:?} subscriber: {client_result:?} now: {shown:?}");
    match (&client_result, interference) {
        (None, _) => assert_eq!(outcome, Outcome::Consumed, "{context}"),
        (Some(Ok(_)), Interference::ComesOnline) => {
            let deliveries =
                eventually!("deliveries", client.run(&format!("heard {topic}")).unwrap(), |deliveries| !deliveries
                    .contains("first=0"));
            let first: u64 = deliveries.split("first=").nth(1).unwrap().split(' ').next().unwrap().parse().unwrap();
            // A subscriber that attaches first receives everything. One that attaches after the action receives the
            // rest.
            match outcome {
                Outcome::Consumed => assert_eq!((first, state.unwrap().0), (101, 100), "{context} {deliveries}"),
                _ => assert_eq!((first, state.unwrap().0, state.unwrap().1), (1, 0, 0), "{context} {deliveries}"),
            }
            client.run(&format!("release {topic}")).unwrap();
        }
        (Some(Ok(_)), Interference::TakesSixty) => {
            // Consuming 60 messages can only succeed before the action, because fewer remain after it.
            assert_ne!(outcome, Outcome::Consumed, "{context}");
            eventually!(context, client.show(topic).unwrap(), |shown| shown.subscribers["idle"].0 == 60);
        }
        (Some(Ok(_)), Interference::Unsubscribes) => assert_eq!(state, None, "{context}"),
        // The hub refused because trimtab was attached, which is brief, or fewer than 60 messages were left.
        (Some(Err(why)), _) => {
            assert_eq!(outcome, Outcome::Consumed, "{context}");
            let busy = why.contains("ServiceDown") || why.contains("TopicBusy");
            assert!(busy || why.contains("nothing more after"), "{context}");
            // Only refusals count. After it detaches, the action polls for as long as the hub's write takes.
            *held += usize::from(busy);
        }
    }
    client_result.is_some()
}

pub(crate) fn subscriber_comes_online_at_every_step(rig: &HedwigRig) {
    interfere_at_every_step(rig, Interference::ComesOnline);
}

pub(crate) fn subscriber_consumes_at_every_step(rig: &HedwigRig) {
    interfere_at_every_step(rig, Interference::TakesSixty);
}

pub(crate) fn subscriber_unsubscribes_at_every_step(rig: &HedwigRig) {
    interfere_at_every_step(rig, Interference::Unsubscribes);
}

fn interfere_at_every_step(rig: &HedwigRig, interference: Interference) {
    Runtime::new().unwrap().block_on(async {
        let fixture = start_fixture(rig).await;
        let (mut step, mut held) = (0, 0);
        while run_with_interference(&fixture, &format!("{interference:?}{step}"), interference, step, &mut held).await {
            step += 1;
            assert!(step < 60);
        }
        // ZooKeeper: layout, owner and liveness twice, and subscriber and ledgers before, during and after. The hub: 3
        // requests.
        assert!(step > 12, "{step}");
        assert!(held <= 8, "{held} of {step}");
    });
}
