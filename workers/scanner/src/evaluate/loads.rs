//! Applies the load rules to one pass over a shard: which requests the pass may send, and which actions it proposes.

use std::collections::VecDeque;

use futures::stream::{BoxStream, Fuse, StreamExt};
use trimtab_events::internal::load::LoadFacts;
use trimtab_events::{Candidate, Decision, Loaded, Reason, Scope, TopicClass};
use trimtab_policy::internal::load::{
    admit, check_load, consent_warning, describe_threats, explain_unread, is_held, is_namespace_held,
};
use trimtab_policy::{Context, PROTECTED, Policy, Violation};
use trimtab_state::internal::wakes::{Access, Wakes};
use trimtab_target_api::internal::loading::{Loading, namespace_of, scan_asleep};
use trimtab_target_api::{Inventory, Item, ReadsOf, TargetError};

pub(crate) struct Loads<'a> {
    inventory: &'a dyn Inventory,
    policy: &'a Policy,
    wakes: Wakes,
    /// The latest namespace. A snapshot has all of them in one shard.
    current: Option<(String, Option<Access>)>,
    /// Why the pass sends no request about a topic, although its source would.
    stays_asleep: Option<Reason>,
    /// Whether held topics get a reason that says if Pulsar would honour the hold.
    checks_holds: bool,
    pub(crate) warnings: Vec<String>,
    /// The first request that failed.
    pub(crate) failure: Option<TargetError>,
}

/// The items of a pass.
pub(crate) struct Items<'a> {
    stream: Fuse<BoxStream<'a, Result<Item, TargetError>>>,
    ahead: VecDeque<Result<Item, TargetError>>,
    /// False for a snapshot, which must not be read into memory.
    is_live: bool,
}

impl Items<'_> {
    pub(crate) async fn next(&mut self) -> Option<Result<Item, TargetError>> {
        if self.ahead.is_empty() { self.stream.next().await } else { self.ahead.pop_front() }
    }

    /// Reads on while `requests` runs. The reads in flight hold the rate limits that it waits for.
    pub(crate) async fn during<T>(&mut self, requests: impl Future<Output = T>) -> T {
        let mut requests = std::pin::pin!(requests);
        loop {
            tokio::select! {
                biased;
                result = &mut requests => return result,
                Some(item) = self.stream.next(), if self.is_live => self.ahead.push_back(item),
            }
        }
    }
}

/// Releases the namespaces that passes have woken. Call it after their [`Loads`] are dropped.
pub(crate) async fn release(inventory: &dyn Inventory, wakes: &Wakes) {
    if let Some(loading) = inventory.loading() {
        Box::pin(wakes.release_unused(loading)).await;
    }
}

/// As [`release`], at the end of a scan.
pub(crate) async fn release_and_confirm(inventory: &dyn Inventory, wakes: &Wakes) {
    if let Some(loading) = inventory.loading() {
        Box::pin(wakes.release_and_confirm(loading)).await;
    }
}

impl<'a> Loads<'a> {
    pub(crate) async fn begin(
        inventory: &'a dyn Inventory,
        shard: &str,
        wakes: Wakes,
        policy: &'a Policy,
        context: &Context<'_>,
    ) -> Result<Loads<'a>, TargetError> {
        let (current, stays_asleep, checks_holds, warnings, failure) = Default::default();
        let mut loads = Loads { inventory, policy, wakes, current, stays_asleep, checks_holds, warnings, failure };
        if let Some(loading) = inventory.loading().filter(|loading| loading.address().is_some())
            && let Some(access) = loads.access(loading, shard, context).await?
        {
            let is_pointless = !access.facts.is_awake && is_namespace_held(shard, policy, context);
            let held = || Reason { rule: PROTECTED.into(), says: format!("{shard} is protected"), inputs: [].into() };
            loads.stays_asleep = access.refusal.map(|(_, why)| why).or_else(|| is_pointless.then(held));
        }
        Ok(loads)
    }

    pub(crate) fn checking_holds(self) -> Loads<'a> {
        Loads { checks_holds: true, ..self }
    }

    /// Whether the pass sees less than its source can show.
    pub(crate) fn is_partial(&self) -> bool {
        self.stays_asleep.is_some()
    }

    pub(crate) fn scan(&self, shard: &'a str, scope: &'a Scope, reads: ReadsOf<'a>) -> Items<'a> {
        let stream = match self.is_partial() {
            true => scan_asleep(self.inventory, shard, scope, reads),
            false => self.inventory.scan(shard, scope, reads),
        };
        Items { stream: stream.fuse(), ahead: VecDeque::new(), is_live: !shard.is_empty() }
    }

    async fn access(
        &mut self,
        loading: &dyn Loading,
        name: &str,
        at: &Context<'_>,
    ) -> Result<Option<Access>, TargetError> {
        if self.current.as_ref().is_none_or(|(current, _)| current != name) {
            let access = Box::pin(self.wakes.enter(loading, name, None, self.policy, at)).await?;
            let allowed = access.as_ref().filter(|access| access.refusal.is_none());
            self.warnings.extend(allowed.and_then(|access| consent_warning(&access.facts)));
            self.current = Some((name.to_owned(), access));
        }
        Ok(self.current.as_ref().and_then(|(_, access)| access.clone()))
    }

    /// Withdraws the actions that must not load their topic, and adds the effects of loading to the others. The inner
    /// error is from the independent check. Run it through [`Items::during`].
    pub(crate) async fn review(
        &mut self,
        candidate: &Candidate,
        decisions: &mut [Decision],
        context: &Context<'_>,
    ) -> Result<Result<(), Violation>, TargetError> {
        let (Some(loading), Some(topic)) = (self.inventory.loading(), candidate.topic()) else { return Ok(Ok(())) };
        let (policy, is_topic) = (self.policy, matches!(candidate, Candidate::Ledger(_)));
        let acts = decisions.iter().any(|decision| decision.verdict.acts());
        let lacks_policies = topic.policies.present().is_some_and(|policies| policies.topic_level_unknown.is_some());
        if let (Some(why), true, [decision]) = (&self.stays_asleep, is_topic && !acts, &mut *decisions)
            && (topic.ledgers.is_not_read() || lacks_policies)
        {
            explain_unread(decision, topic, why, policy, context);
        }
        let checks_hold =
            self.checks_holds && is_topic && topic.class == TopicClass::User && is_held(topic, policy, context);
        let Some(name) = namespace_of(&topic.subject).filter(|_| acts || checks_hold) else { return Ok(Ok(())) };
        let Some(access) = self.access(loading, name, context).await? else {
            return Ok(Err(Violation(format!("the policies of {name} are gone"))));
        };
        let own = match self.is_partial() || (topic.loaded == Loaded::Yes && !checks_hold) {
            true => None,
            false if loading.address().is_none() => loading.own_policies(topic).await?,
            false => loading.own_policies(topic).await.unwrap_or_else(|e| {
                self.failure.get_or_insert(e);
                None
            }),
        };
        let mut checked = Ok(());
        for decision in decisions.iter_mut().filter(|decision| decision.verdict.acts()) {
            admit(decision, topic, &access.facts, access.refusal.as_ref(), own.as_ref(), policy, context);
            if decision.verdict.acts() {
                checked = checked.and(check_load(decision, topic, &access.facts, own.as_ref(), policy, context.now_ms));
            }
        }
        if let (true, [decision]) = (checks_hold, decisions) {
            let facts = LoadFacts { namespace: access.facts.namespace, own };
            let says = "the Pulsar policies that this scan knows keep the protected data too".to_owned();
            let secured = Reason { rule: "secured".into(), says, inputs: [].into() };
            decision.reasons.push(describe_threats(topic, &facts, policy, context).unwrap_or(secured));
        }
        Ok(checked)
    }
}
