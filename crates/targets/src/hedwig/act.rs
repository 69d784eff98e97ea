//! Advances the consume pointer of an offline subscriber to a fixed message.
//!
//! The steps are: attach, learn the hub's position from the first delivery, read the ledgers again, consume and close
//! in one write, and verify the result in the metadata.
//!
//! Safety depends on this order. Every check that can refuse the action runs before attaching. The metadata is read
//! again while the attachment locks the subscriber out. Only the last check lies between that and the write.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use trimtab_events::{Evidence, Position, Seen};

use super::client::{AttachError, Attached, ConsumeResult, FirstDelivery, HubClient, MAX_REDIRECTS};
use super::inventory::{HedwigInventory, Release};
use super::topic::{Ledgers, TopicSubscriber, signed};
use super::znodes::{HubAddress, MessageId, Subscription};
use crate::outgoing::Checked;
use crate::{Calls, Permit, RateLimiter};
use trimtab_target_api::internal::response_timeout;
use trimtab_target_api::{Class, Result, TargetError};

/// Timeouts and rate limits of actions.
#[derive(Debug, Clone)]
pub struct ActOptions {
    /// How long a topic's ownership must be unchanged before attaching. After a hub fails or releases a topic, an
    /// online subscriber reconnects only on its client's next retry (10 s with Hedwig's own client). Until then, any
    /// client can attach in its place.
    pub settle: Duration,
    /// The timeout for the first delivery after attaching. Without one, the subscriber's position is unknown.
    pub first_delivery: Duration,
    /// The timeout for the metadata to show a move. Hubs write immediately, but reply before the write completes.
    pub shown_within: Duration,
    /// The most attachments per second on each hub. 0 means unlimited.
    pub attach_rate: f64,
    /// The most attachments per second, across all hubs, to topics without an owner. Each makes a hub acquire the topic
    /// and open a ledger.
    pub acquire_rate: f64,
}

impl Default for ActOptions {
    fn default() -> Self {
        ActOptions {
            settle: Duration::from_secs(60),
            first_delivery: response_timeout(Duration::from_secs(5)),
            shown_within: Duration::from_secs(5),
            attach_rate: 5.0,
            acquire_rate: 1.0,
        }
    }
}

/// A request to advance a subscriber's pointer.
#[derive(Debug, Clone, Copy)]
pub struct Move<'a> {
    /// The topic name.
    pub topic: &'a str,
    /// The subscriber ID.
    pub subscriber: &'a str,
    /// The version of the subscriber's node on which the decision was based.
    pub seen: Seen,
    /// The last message that may be consumed. The move ends earlier if the topic's closed ledgers require it.
    pub up_to: u64,
    /// The hub's position for the subscriber at a sufficiently old earlier attachment. If the hub is ahead of the node,
    /// the subscriber was active at an unknown time. Finding the same position twice proves that this was before the
    /// first attachment.
    pub stood_at: Option<u64>,
    /// The hub that probably owns the topic, which selects the rate limiter.
    pub hub: Option<&'a str>,
}

/// The result of a [`Move`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The metadata shows the move.
    Consumed,
    /// The hub accepted the move but has not persisted it. Its `consume_interval` is larger than the configured one, or
    /// the write is still to come.
    InMemoryOnly,
    /// The request was sent, and its result is unknown.
    Uncertain(String),
    /// A client is attached, which counts as activity.
    Online(String),
    /// The subscriber no longer exists.
    Gone,
    /// The subscriber's node changed after the decision, through activity or because the hub released the topic.
    MovedOn,
    /// The subscriber consumed messages after its node was written, which counts as activity at an unknown time.
    Ahead {
        /// The hub's position for the subscriber.
        stands: u64,
    },
    /// Never returned, because a hub does not report that it has nothing to deliver.
    CaughtUpInHub,
    /// The move is shorter than `consume_interval`, so the hub would not persist it.
    GapBelowInterval,
    /// No closed ledger ends between the subscriber's position and the limit.
    NothingToFree,
    /// The topic's owner changed during the wait or while attaching.
    Settling,
    /// The attachment ended without moving the pointer.
    Lost(String),
    /// The metadata cannot be decoded.
    Unreadable(String),
    /// The owner no longer serves the topic. No client can publish or subscribe until an operator restarts that hub.
    Wedged(String),
    /// The subscriber is another region's hub, and represents all subscribers of that region.
    HubSubscriber,
}

impl Outcome {
    /// Whether it is certain that no request changed the pointer.
    pub fn unsent(&self) -> bool {
        !matches!(self, Outcome::Consumed | Outcome::InMemoryOnly | Outcome::Uncertain(_))
    }
}

impl std::fmt::Display for Outcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Outcome::Consumed => f.write_str("consumed"),
            Outcome::InMemoryOnly => f.write_str("the hub accepted the move but has not persisted it"),
            Outcome::Uncertain(why) => write!(f, "the result is uncertain: {why}"),
            Outcome::Online(why) | Outcome::Wedged(why) => f.write_str(why),
            Outcome::Gone => f.write_str("the subscriber no longer exists"),
            Outcome::MovedOn => f.write_str("the subscriber's node changed after the decision"),
            Outcome::Ahead { stands } => {
                write!(
                    f,
                    "the hub has the subscriber at message {stands}, ahead of its node, so it was active at an \
                     unknown time"
                )
            }
            Outcome::CaughtUpInHub => f.write_str("the subscriber is caught up: the hub has no message to deliver"),
            Outcome::GapBelowInterval => {
                f.write_str("the move is shorter than consume_interval, so the hub would not persist it")
            }
            Outcome::NothingToFree => {
                f.write_str("nothing to free: no closed ledger ends after the subscriber's position")
            }
            Outcome::Settling => f.write_str("the topic's owner has just changed"),
            Outcome::Lost(why) => write!(f, "the attachment ended before the move: {why}"),
            Outcome::Unreadable(why) => write!(f, "cannot read the metadata: {why}"),
            Outcome::HubSubscriber => f.write_str("the subscriber is another region's hub and is never moved"),
        }
    }
}

/// Details of the attachment that a [`Move`] made.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Visit {
    /// The hub that accepted the attachment.
    pub hub: Option<String>,
    /// How long the attachment locked the subscriber out.
    pub held: Option<Duration>,
    /// The hub's position for the subscriber.
    pub stood_at: Option<u64>,
    /// The target of the CONSUME request: a ledger and its last message.
    pub to: Option<Position>,
    /// The new version of the subscriber's node, if this move was certainly the only write.
    pub written: Option<Seen>,
    /// Notes for the operator.
    pub notes: Vec<String>,
}

/// A hub accepted the attach and then delivered nothing, although the metadata shows a backlog.
///
/// A hub does not mark the end of a backlog, and retries a failed read from a bookie without telling the client. A
/// stalled hub therefore looks the same as one whose filter rejects every message. Source: Hedwig's `SubscribeHandler`
/// and `FIFODeliveryManager`.
#[derive(Debug, thiserror::Error)]
#[error(
    "the subscriber's position is unknown: hub {hub} delivered no message within {} s, although the metadata shows a \
     backlog; nothing was changed; if this repeats, raise hedwig.first_delivery or check the hub and its bookies{}",
    .waited.as_secs_f32(),
    .filter.as_ref().map_or_else(String::new, |class| format!(
        ", and whether the filter {class} rejects every message; in that case, consume or unsubscribe with the \
         subscriber's own client"
    ))
)]
pub(super) struct SilentHub {
    hub: HubAddress,
    waited: Duration,
    filter: Option<String>,
}

/// Why an action ended early.
enum EarlyExit {
    Outcome(Outcome),
    Silent(SilentHub),
    Error(TargetError),
}

type Step<T> = std::result::Result<T, EarlyExit>;

impl From<TargetError> for EarlyExit {
    fn from(error: TargetError) -> EarlyExit {
        EarlyExit::Error(error)
    }
}

impl From<Outcome> for EarlyExit {
    fn from(outcome: Outcome) -> EarlyExit {
        EarlyExit::Outcome(outcome)
    }
}

/// Executes actions in a Hedwig region.
pub struct HedwigAct {
    pub(super) hubs: HubClient,
    pub(super) inventory: Arc<HedwigInventory>,
    options: ActOptions,
    /// Rate limiters by the hub's announced address.
    attaches: Arc<Calls>,
    /// The rate limiter for topics without an owner, shared by all hubs.
    acquires: Arc<RateLimiter>,
}

impl HedwigAct {
    /// Creates an action that sends requests through `hubs` and reads metadata through `inventory`.
    ///
    /// # Errors
    /// If a rate limit is invalid.
    pub fn new(hubs: HubClient, inventory: Arc<HedwigInventory>, options: ActOptions) -> Result<HedwigAct> {
        let invalid_rate = |e| TargetError::new(Class::Invalid, "configuring the attachment rate limits", e);
        let attaches = Arc::new(Calls::new(options.attach_rate, None).map_err(invalid_rate)?);
        let acquires = Arc::new(RateLimiter::new(options.acquire_rate).map_err(invalid_rate)?);
        Ok(HedwigAct { hubs, inventory, options, attaches, acquires })
    }

    /// The attachment rate limiters, whose quota can be leased: one per hub, and one for topics without an owner.
    pub fn limits(&self) -> (&Arc<Calls>, &Arc<RateLimiter>) {
        (&self.attaches, &self.acquires)
    }

    /// Revalidates the move and, if it is still safe, attaches, consumes and closes.
    ///
    /// # Errors
    /// If a step failed before the CONSUME request was sent, or the hub delivered no message. The move can then be
    /// retried.
    pub async fn execute(&self, request: &Move<'_>, permit: &Permit) -> Result<(Outcome, Visit)> {
        let (outcome, visit) = self.attempt(request, permit).await?;
        Ok((outcome.map_err(|silent| TargetError::new(Class::Transient, self.describe(request), silent))?, visit))
    }

    /// Like [`HedwigAct::execute`], but tells a silent hub from a failed step.
    pub(super) async fn attempt(
        &self,
        request: &Move<'_>,
        permit: &Permit,
    ) -> Result<(std::result::Result<Outcome, SilentHub>, Visit)> {
        let mut visit = Visit::default();
        match self.run_steps(request, &mut visit, permit).await {
            Ok(outcome) | Err(EarlyExit::Outcome(outcome)) => Ok((Ok(outcome), visit)),
            Err(EarlyExit::Silent(silent)) => Ok((Err(silent), visit)),
            Err(EarlyExit::Error(error)) => Err(error),
        }
    }

    async fn run_steps(&self, request: &Move<'_>, visit: &mut Visit, permit: &Permit) -> Step<Outcome> {
        let settings = self.inventory.settings();
        if settings.is_hub_subscriber(request.subscriber) && !settings.gone_regions.contains(request.subscriber) {
            return Ok(Outcome::HubSubscriber);
        }
        if self.inventory.release().await? == Release::Old {
            let why = "the region has only run hubs from before 4.2, which cannot close a subscription";
            return Err(TargetError::new(Class::Refused, self.describe(request), why).into());
        }
        self.wait_for_rate_limit(request).await?;
        let (hub, owner) = self.wait_for_stable_owner(request).await?;
        // Attaching locks the subscriber out, so check first that something can be freed.
        self.target(request, None).await?;
        let attached = self.attach(request, &hub, owner, permit).await?;
        visit.hub = Some(attached.hub().to_string());
        let since = Instant::now();
        let ended = self.hold(request, attached, visit, permit).await;
        visit.held = Some(since.elapsed());
        let (result, target) = ended?;
        let uncertainty = match result {
            ConsumeResult::Lost(why) | ConsumeResult::Refused(why) => return Ok(Outcome::Lost(why)),
            ConsumeResult::Closed => None,
            ConsumeResult::Uncertain(why) => Some(why),
        };
        visit.to = Some(Position { ledger: target.ledger, entry: signed(target.end.local()) });
        Ok(self.verify(request, target.end.local(), uncertainty, visit).await)
    }

    fn describe(&self, request: &Move<'_>) -> String {
        let topic = self.inventory.settings().subject(request.topic);
        format!("consuming as {:?} of {topic} up to {}", request.subscriber, request.up_to)
    }

    async fn wait_for_rate_limit(&self, request: &Move<'_>) -> Result<()> {
        let Some(hub) = request.hub else {
            self.acquires.acquire().await;
            return Ok(());
        };
        let calls = self.attaches.to(hub).map_err(|e| TargetError::new(Class::Bug, self.describe(request), e))?;
        calls.pace.acquire().await;
        Ok(())
    }

    /// Waits until the topic's ownership is stable. Returns the hub to contact, and whether it owns the topic.
    async fn wait_for_stable_owner(&self, request: &Move<'_>) -> Step<(HubAddress, bool)> {
        let mut found = self.inventory.ownership(request.topic).await?;
        if !self.inventory.committed_before(found.changed_zxid, self.options.settle) {
            tracing::info!(
                topic = self.inventory.settings().subject(request.topic),
                "waiting {} s (hedwig.settle) to see that the topic's owner does not change",
                self.options.settle.as_secs_f32()
            );
            sleep(self.options.settle).await;
            let again = self.inventory.ownership(request.topic).await?;
            if again != found {
                return Err(Outcome::Settling.into());
            }
            found = again;
        }
        match found.owner {
            Evidence::Present(owner) if owner.alive => Ok((owner.info.address, true)),
            Evidence::Unknown(why) => Err(Outcome::Unreadable(why).into()),
            Evidence::Present(_) | Evidence::Absent => {
                // Any hub either acquires the topic or redirects to the least loaded one. Hashing spreads the work.
                let hubs = self.inventory.hubs().await?;
                let sum =
                    request.topic.bytes().fold(0_usize, |sum, byte| sum.wrapping_mul(31).wrapping_add(byte.into()));
                let hub = hubs.get(sum % hubs.len().max(1)).cloned();
                let why = "no hub is registered in the region; check that one is running";
                let hub = hub.ok_or_else(|| TargetError::new(Class::Transient, self.describe(request), why))?;
                Ok((hub, false))
            }
        }
    }

    /// Reads the subscriber and the ledgers, and returns the end of the move. `hub_position` is the hub's position, if known.
    async fn target(&self, request: &Move<'_>, hub_position: Option<u64>) -> Step<Target> {
        let ledgers = self.inventory.ledgers(request.topic).await?;
        let subscriber = self.inventory.subscriber(request.topic, request.subscriber).await?;
        let interval = self.inventory.settings().consume_interval;
        Ok(choose_target(request, &ledgers, subscriber, hub_position, interval)?)
    }

    async fn attach(&self, request: &Move<'_>, hub: &HubAddress, is_owner: bool, permit: &Permit) -> Step<Attached> {
        // Follow redirects only for a topic without an owner. Otherwise a redirect means that the owner changed.
        let (redirects, checked) = (if is_owner { 0 } else { MAX_REDIRECTS }, Checked::prepare(permit));
        match self.hubs.attach_with_redirects(hub, request.topic, request.subscriber, redirects, checked).await {
            Ok(attached) => Ok(attached),
            Err(AttachError::Moved { .. }) => Err(Outcome::Settling.into()),
            Err(e @ AttachError::Online { .. }) => Err(Outcome::Online(e.to_string()).into()),
            Err(AttachError::Gone { .. }) => Err(Outcome::Gone.into()),
            Err(e @ AttachError::Wedged { .. }) => Err(Outcome::Wedged(e.to_string()).into()),
            Err(e) => Err(TargetError::new(e.class(), self.describe(request), e).into()),
        }
    }

    /// Revalidates and consumes while the attachment locks the subscriber out.
    async fn hold(
        &self,
        request: &Move<'_>,
        attached: Attached,
        visit: &mut Visit,
        permit: &Permit,
    ) -> Step<(ConsumeResult, Target)> {
        let (attached, hub_position) = match attached.first(self.options.first_delivery).await {
            FirstDelivery::Delivered(attached, id) => (attached, Some(id - 1)),
            FirstDelivery::Lost(why) => return Err(Outcome::Lost(why).into()),
            // The region is declared gone, so its hub cannot have been active. It never receives its own messages.
            FirstDelivery::Silent(attached) if self.inventory.settings().is_hub_subscriber(request.subscriber) => {
                (attached, None)
            }
            FirstDelivery::Silent(attached) => {
                let waited = self.options.first_delivery.min(self.hubs.options().hold);
                let filter = attached.filter().map(str::to_owned);
                let silent = SilentHub { hub: attached.hub().clone(), waited, filter };
                attached.detach().await;
                return Err(EarlyExit::Silent(silent));
            }
        };
        visit.stood_at = hub_position;
        let left = self.hubs.options().hold.saturating_sub(attached.held());
        let target = match timeout(left, self.target(request, hub_position)).await {
            Ok(target) => target,
            Err(_) => Err(Outcome::Lost("timed out while reading the metadata".to_owned()).into()),
        };
        match target {
            Ok(target) => Ok((attached.consume_checked(&target.end, Checked::change(permit)).await, target)),
            Err(stop) => {
                attached.detach().await;
                Err(stop)
            }
        }
    }

    /// Polls the subscriber's node for the result of a request that was sent.
    async fn verify(&self, request: &Move<'_>, to: u64, uncertainty: Option<String>, visit: &mut Visit) -> Outcome {
        let deadline = Instant::now() + self.options.shown_within;
        let mut wait = Duration::from_millis(5);
        let (found, change) = loop {
            let found = self.inventory.subscriber(request.topic, request.subscriber).await;
            let late = Instant::now() + wait > deadline;
            let found = match found {
                Ok(Some(found)) => found,
                Ok(None) => return Outcome::Uncertain("the subscriber unsubscribed during the action".to_owned()),
                Err(_) if !late => {
                    sleep(wait).await;
                    continue;
                }
                Err(e) => return Outcome::Uncertain(format!("cannot read the subscriber's node: {e}")),
            };
            match (&found.subscription, found.seen == request.seen) {
                (_, true) if !late => sleep(wait).await,
                (_, true) => {
                    let Some(uncertainty) = uncertainty else { return Outcome::InMemoryOnly };
                    return Outcome::Uncertain(format!("{uncertainty}; the subscriber's node has not changed"));
                }
                (Evidence::Present(now), false) => break (found.seen, classify_change(request, to, now, found.seen)),
                (_, false) => return Outcome::Uncertain("the subscriber's node can no longer be decoded".to_owned()),
            }
            wait = (wait * 2).min(Duration::from_millis(500));
        };
        match change {
            NodeChange::AtTarget => visit.written = Some(found),
            NodeChange::Overtaken(message) => visit.notes.push(message),
            NodeChange::NotApplied(message) => {
                let uncertainty = uncertainty.map_or_else(String::new, |uncertainty| format!("{uncertainty}; "));
                return Outcome::Uncertain(format!("{uncertainty}{message}"));
            }
        }
        visit.notes.extend(uncertainty);
        Outcome::Consumed
    }
}

/// The end of a closed ledger range.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Target {
    ledger: i64,
    end: MessageId,
}

/// Returns the end to which a subscriber may be moved. `hub_position` is the hub's position, which is known after attaching.
fn choose_target(
    request: &Move<'_>,
    ledgers: &Evidence<Ledgers>,
    subscriber: Option<TopicSubscriber>,
    hub_position: Option<u64>,
    consume_interval: u64,
) -> std::result::Result<Target, Outcome> {
    let subscriber = subscriber.ok_or(Outcome::Gone)?;
    if subscriber.seen != request.seen {
        return Err(Outcome::MovedOn);
    }
    let pointer = match &subscriber.subscription {
        Evidence::Present(Subscription { pointer, .. }) => *pointer,
        Evidence::Absent => return Err(Outcome::Unreadable("the subscriber has no position".to_owned())),
        Evidence::Unknown(why) => return Err(Outcome::Unreadable(why.clone())),
    };
    let ledgers = match ledgers {
        Evidence::Present(ledgers) => ledgers,
        Evidence::Absent => return Err(Outcome::NothingToFree),
        Evidence::Unknown(why) => return Err(Outcome::Unreadable(why.clone())),
    };
    let from = match hub_position {
        // A hub delivers from its in-memory pointer, which is never behind the persisted one.
        Some(hub_position) if hub_position < pointer => {
            return Err(Outcome::Lost(format!(
                "the hub has the subscriber at message {hub_position}, behind its node at {pointer}"
            )));
        }
        Some(hub_position) if hub_position > pointer && request.stood_at != Some(hub_position) => {
            return Err(Outcome::Ahead { stands: hub_position });
        }
        Some(hub_position) => hub_position,
        None => pointer,
    };
    let (range, end) = ledgers.closed_up_to(request.up_to).ok_or(Outcome::NothingToFree)?;
    match end.local().checked_sub(from) {
        None | Some(0) => Err(Outcome::NothingToFree),
        Some(gap) if gap < consume_interval => Err(Outcome::GapBelowInterval),
        Some(_) => Ok(Target { ledger: range.ledger, end: end.clone() }),
    }
}

/// The state of a subscriber's node after it changed.
enum NodeChange {
    /// The pointer is at the target, and this move was the only write.
    AtTarget,
    /// The pointer is at or past the target, and there was another write.
    Overtaken(String),
    /// The node does not show the move.
    NotApplied(String),
}

fn classify_change(request: &Move<'_>, to: u64, now: &Subscription, seen: Seen) -> NodeChange {
    if seen.created_zxid != request.seen.created_zxid {
        return NodeChange::NotApplied("the subscriber unsubscribed and subscribed again during the action".to_owned());
    }
    if now.pointer < to {
        return NodeChange::NotApplied(format!(
            "the subscriber's node changed, but its pointer is only at message {}",
            now.pointer
        ));
    }
    if now.pointer == to && seen.version == request.seen.version.wrapping_add(1) {
        return NodeChange::AtTarget;
    }
    let by = if now.pointer > to {
        "the subscriber is active again"
    } else {
        "another client also wrote the subscriber's node"
    };
    NodeChange::Overtaken(format!("{by}: the pointer is at message {}, version {}", now.pointer, seen.version))
}
