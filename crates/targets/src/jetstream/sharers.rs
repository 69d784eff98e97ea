//! Reads the other stale consumers of an action, which share its backlog.

use std::collections::BTreeSet;

use trimtab_events::subjects::covers;
use trimtab_events::{Decision, Evidence, JetStreamConsumer};
use trimtab_target_api::Skipped;

use super::admin::ConsumerAdmin;

/// More sharers are listed, because single reads under the rate limit could outlast the pause.
const MAX_SINGLE_READS: usize = 4;

/// Another stale consumer that still holds messages which the action releases.
pub(super) struct Sharer {
    pub(super) name: String,
    pub(super) state: JetStreamConsumer,
    /// Whether it is still as the decision saw it.
    is_stale: bool,
}

impl Sharer {
    /// Whether it needs the whole backlog of `own`, in a stream that starts at `first`.
    pub(super) fn holds_backlog(&self, own: &JetStreamConsumer, first: u64) -> bool {
        self.is_as_far_behind(own, first) && covers(&self.state.filters, &own.filters)
    }

    fn is_as_far_behind(&self, own: &JetStreamConsumer, first: u64) -> bool {
        self.state.floor <= own.floor.max(first.saturating_sub(1))
    }
}

/// The sharers that the action on `own` waits for: the nearest one for each list of filters. A consumer that has other
/// filters, or is further behind, can free messages of its own and leave this backlog.
pub(super) fn choose_awaited(sharers: &[Sharer], own: &JetStreamConsumer, first: u64) -> Vec<String> {
    let mut sorted = Vec::from_iter(sharers);
    sorted.sort_by_key(|other| (other.is_as_far_behind(own, first), other.state.floor));
    let mut filters = BTreeSet::new();
    sorted
        .into_iter()
        .rev()
        .filter(|other| filters.insert(&other.state.filters))
        .map(|other| other.name.clone())
        .collect()
}

/// The sharers up to the sequence `end`, without those that cannot be read.
pub(super) async fn read_sharers(admin: &ConsumerAdmin<'_>, decision: &Decision, end: u64) -> Vec<Sharer> {
    let mut sharers = Vec::new();
    let Some(consume) = &decision.consume else { return sharers };
    let others = Vec::from_iter(consume.stale.iter().filter(|stale| stale.subscription != consume.subscription));
    let mut add = |name: &str, state: Option<JetStreamConsumer>, progress: Option<&String>, has_client: bool| {
        if let Some(stale) = others.iter().find(|stale| stale.subscription == name)
            && let Some(state) = state.filter(|state| state.holds() && state.floor < end)
        {
            let is_stale = !has_client && state.keep.is_none() && progress == Some(&stale.progress);
            sharers.push(Sharer { name: name.to_owned(), state, is_stale });
        }
    };
    if others.len() > MAX_SINGLE_READS {
        for consumer in admin.account.consumers(admin.limiter, admin.stream).await.unwrap_or_default() {
            let (one, state) = consumer.listed;
            let has_client = matches!(one.connected, Evidence::Present(1..));
            add(&one.name, state.present().cloned(), one.progress.present(), has_client);
        }
        return sharers;
    }
    for name in others.iter().map(|stale| &stale.subscription) {
        admin.limiter.acquire().await;
        if let Ok(Some(info)) = admin.info(name).await {
            add(name, info.state(), info.progress().as_ref(), info.has_client());
        }
    }
    sharers
}

/// Why releasing the backlog of `own` would now free less than `decision` planned, if that is so.
pub(super) fn find_blocker(sharers: &[Sharer], own: &JetStreamConsumer, decision: &Decision) -> Option<Skipped> {
    let to = u64::try_from(decision.consume.as_ref()?.to.entry).ok()?;
    let keeps_part = |other: &JetStreamConsumer| other.floor < to && covers(&other.filters, &own.filters);
    let Sharer { name, .. } = sharers.iter().find(|other| !other.is_stale && keeps_part(&other.state))?;
    let says = format!("consumer {name:?} holds the same backlog and is no longer stale; make a new plan");
    Some(Skipped { rule: "changed", says, alive: false })
}
