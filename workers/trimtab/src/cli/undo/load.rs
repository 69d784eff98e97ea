//! Undoing a Pulsar move loads the topic, so the rules for loads apply as they do to an action.

use std::sync::Arc;

use anyhow::Context as _;
use trimtab_events::internal::load::LoadEffects;
use trimtab_events::{Candidate, Decision, Verdict};
use trimtab_executor::internal::{LoadCheck, Namespaces, Protections, TopicFacts, skipped};
use trimtab_policy::Context;
use trimtab_policy::internal::load::describe_effects;
use trimtab_state::internal::wakes::Access;
use trimtab_targets::Skipped;

use crate::config::ProcessConfig;
use crate::process::Process;
use crate::wiring::{ConnectedTarget, StoreAccess};

pub(super) struct TopicLoad {
    process: Process,
    namespaces: Arc<Namespaces>,
    access: Option<Access>,
}

impl TopicLoad {
    /// `None` if the undo loads nothing.
    pub(super) async fn open(
        config: &ProcessConfig,
        live: &ConnectedTarget,
        decision: &Decision,
    ) -> anyhow::Result<Option<TopicLoad>> {
        if decision.verdict != Verdict::Consume || live.act.loading().is_none() {
            return Ok(None);
        }
        let opened = Process::open_store(config.clone(), StoreAccess::ReadOnly).await;
        let mut process = opened.context("cannot read the protections")?;
        process.select_cluster(live.inventory.as_ref(), false).await?;
        Ok(Some(TopicLoad {
            namespaces: Namespaces::new(live.act.clone(), &process.activity()),
            process,
            access: None,
        }))
    }

    /// The last check of the undo, and the reason if it is refused already.
    pub(super) async fn check(
        &mut self,
        live: &ConnectedTarget,
        decision: &Decision,
    ) -> anyhow::Result<(LoadCheck, Option<Skipped>)> {
        let (activity, clock) = (self.process.activity(), self.process.clock.clone());
        let policy = self.process.config.policy()?.with_stored(activity.load_protections().await?);
        let context = Context { scan: decision.scan, target: &decision.target, now_ms: clock.now_ms() };
        let access = self.namespaces.enter(&decision.subject, &policy, &context).await?;
        let access = self.access.insert(access.with_context(|| {
            format!("the namespace of {} has no readable policies; check the configuration store", decision.subject)
        })?);
        if let Some(refusal) = access.refusal.clone() {
            return Ok((LoadCheck(None), Some(skipped(refusal))));
        }
        let seen = live.inventory.observe(&decision.subject).await?;
        let Some(topic) = seen.as_ref().and_then(Candidate::topic) else { return Ok((LoadCheck(None), None)) };
        let facts = TopicFacts::read(live.act.as_ref(), access.facts.clone(), topic).await?;
        let effects = facts.effects(topic, None, &policy, &context);
        if let Some(effects) = effects.as_ref().ok().filter(|effects| **effects != LoadEffects::default()) {
            eprintln!("warning: {}", describe_effects(effects));
        }
        let protections = Protections { activity, policy, target: decision.target.clone(), scan: decision.scan, clock };
        Ok((LoadCheck(Some((protections, topic.clone(), Some(facts)))), effects.err()))
    }

    pub(super) async fn release(mut self) {
        self.access = None;
        self.namespaces.release().await;
    }
}
