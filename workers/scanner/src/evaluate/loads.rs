//! Applies the load rules to one pass over a shard: which requests the pass may send, and which actions it proposes.

use trimtab_events::internal::load::LoadFacts;
use trimtab_events::{Candidate, Decision, Loaded, Reason, Scope, TopicClass};
use trimtab_policy::internal::load::{
    admit, check_load, consent_warning, describe_threats, explain_unread, is_held, is_namespace_held, report_left_over,
};
use trimtab_policy::{Context, PROTECTED, Policy, Violation};
use trimtab_state::internal::wakes::{Access, Wakes};
use trimtab_target_api::internal::loading::{Loading, Measure, namespace_of, scan_asleep};
use trimtab_target_api::{Inventory, ReadsOf, TargetError};

use super::items::{Items, Measurer};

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
        Items::new(stream, !shard.is_empty())
    }

    /// Reads what only a plan reports. `None` if the target has nothing of the kind.
    pub(crate) fn measurer(&self, context: &'a Context<'a>) -> Option<Measurer<'a>> {
        let how = match self.current.as_ref().and_then(|(_, access)| access.as_ref()).filter(|_| !self.is_partial()) {
            None => Measure::Metadata,
            Some(access) if access.facts.is_awake => Measure::AnyTopic,
            Some(_) => Measure::IdleNamespace,
        };
        Some(Measurer { loading: self.inventory.loading()?, how, policy: self.policy, context })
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
        if let (Some(why), Some((_, Some(access))), true, [decision]) =
            (&self.stays_asleep, &self.current, is_topic, &mut *decisions)
            && access.facts.namespace.omitted_local_cluster().is_some()
        {
            report_left_over(decision, topic, why);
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
            let message = "the Pulsar policies that this scan knows keep the protected data too".to_owned();
            let secured = Reason { rule: "secured".into(), says: message, inputs: [].into() };
            decision.reasons.push(describe_threats(topic, &facts, policy, context).unwrap_or(secured));
        }
        Ok(checked)
    }
}
