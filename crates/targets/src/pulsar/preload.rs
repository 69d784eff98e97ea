//! Keeps an action from loading the neighbours of its topic. See [`super::system_bundles`] for the cause.

use std::collections::HashMap;
use std::time::Duration;

use futures::future::{self, BoxFuture};
use futures::stream::{self, StreamExt, TryStreamExt};
use serde_json::json;
use tokio::time::Instant;
use trimtab_events::{Candidate, LedgerCandidate};

use super::act::PulsarAct;
use super::broker_settings::BrokerSettings;
use super::change_events::Contents;
use super::names::TopicName;
use super::system_bundles::{preload_refusal, shield_one};
use super::trim;
use crate::outgoing::Checked;
use crate::text::counted;
use crate::{LoadGuard, Permit, Record};
use trimtab_target_api::internal::last_check::Purpose;
use trimtab_target_api::internal::loading::Loading;
use trimtab_target_api::{Class, Result, TargetError};

/// Preloading counts as finished after this time without a newly loaded topic.
const QUIET_PERIOD: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Neighbours that are read or unloaded concurrently.
const WINDOW: usize = 8;

/// Whether topics of a namespace can be loaded.
#[derive(Clone)]
pub(super) enum Prepared {
    Ready { change_events: Vec<TopicName> },
    Refused(String),
}

/// For a guard that refuses every neighbour.
struct NothingToRecord;

impl Record for NothingToRecord {
    fn record(&self, _evidence: serde_json::Value) -> BoxFuture<'_, Result<()>> {
        Box::pin(future::ok(()))
    }
}

impl PulsarAct {
    /// Assigns the bundles of a namespace's system topics. Call it before any other request that assigns a bundle.
    /// Without a permit, `guard` must refuse every neighbour.
    pub(super) async fn prepare_namespace(
        &self,
        namespace: &str,
        broker: Option<&BrokerSettings>,
        guard: LoadGuard<'_>,
        record: &dyn Record,
        permit: Option<&Permit>,
        side_effects: &mut Vec<String>,
    ) -> Result<Prepared> {
        let prepare = async {
            let (mut change_events, exposed) = self.source.change_events(namespace, broker).await?;
            let states = self.observe_all(exposed.iter().flat_map(|bundle| bundle.topics.clone()).collect()).await?;
            let objection = |name: &TopicName| {
                let topic = states.get(&name.subject())?;
                let shadow = || topic.shadow.then(|| "a shadow topic trims the ledgers of its source".to_owned());
                guard(topic).or_else(shadow).map(|why| format!("{} ({why})", topic.subject))
            };
            let importance = |topics: &[TopicName]| (topics.iter().find_map(objection).is_some(), topics.len());
            let at_risk = shield_one(&mut change_events, exposed, importance);
            if let Some(topic) = at_risk.iter().find_map(objection) {
                return Ok(Prepared::Refused(preload_refusal(namespace, &topic)));
            }
            // Asking for a neighbour's policies would already preload it.
            if let Some(topic) = at_risk.first()
                && self.source.policy_evidence(namespace, &at_risk).await? != Contents::Empty
            {
                let topic = format!("{} (it may have topic policies that delete it on loading)", topic.subject());
                return Ok(Prepared::Refused(preload_refusal(namespace, &topic)));
            }
            let snapshots = self.source.transaction_topics(namespace, broker).await?;
            let before: Vec<_> = at_risk.iter().filter_map(|name| states.get(&name.subject())).collect();
            if !before.is_empty() {
                record.record(json!({ "may_be_preloaded": before })).await?;
            }
            // In a replicated namespace, the remote cluster loads topics that `before` does not list.
            let is_replicated = permit.is_some()
                && self.namespace(namespace).await?.is_some_and(|facts| facts.namespace.is_replicated());
            let permit = permit.filter(|_| is_replicated || !before.is_empty());
            let checked = permit.map_or(Checked::No, |permit| Checked::By(permit, Purpose::Preload(&before)));
            let (mut assigned, mut may_preload) = (Ok(()), false);
            for topic in change_events.iter().chain(&snapshots) {
                assigned = self.admin.assign_bundle_checked(topic, checked).await;
                // A request that timed out may have started the preloading too.
                may_preload |= !matches!(&assigned, Err(e) if e.class() == Class::Refused);
                if assigned.is_err() {
                    break;
                }
            }
            if may_preload {
                side_effects.extend(self.unload_neighbours(at_risk, &states, record).await?);
            }
            assigned?;
            self.reader().isolate_change_events(&change_events).await?;
            let refusal = self.reader().isolate_snapshots(&snapshots).await?;
            Ok(refusal.map_or(Prepared::Ready { change_events }, Prepared::Refused))
        };
        self.prepared.get(namespace, prepare).await
    }

    /// As [`PulsarAct::prepare_namespace`], for a caller that does not know the protections.
    pub(super) async fn prevent_preloading(&self, topic: &TopicName) -> Result<()> {
        let broker = self.broker_settings(None).await.ok();
        let guard = |_: &LedgerCandidate| Some("not part of the action".to_owned());
        match self
            .prepare_namespace(&topic.namespace, broker.as_deref(), &guard, &NothingToRecord, None, &mut Vec::new())
            .await?
        {
            Prepared::Ready { .. } => Ok(()),
            Prepared::Refused(why) => {
                Err(TargetError::new(Class::Refused, format!("loading {}", topic.subject()), why))
            }
        }
    }

    async fn observe_all(&self, topics: Vec<TopicName>) -> Result<HashMap<String, LedgerCandidate>> {
        let observe = |name: TopicName| async move { self.source.inventory().observe(&name.subject()).await };
        let seen: Vec<_> = stream::iter(topics).map(observe).buffered(WINDOW).try_collect().await?;
        let topics = seen.iter().flatten().filter_map(Candidate::topic);
        Ok(topics.map(|topic| (topic.subject.clone(), topic.clone())).collect())
    }

    /// Unloads the preloaded topics before the broker deletes them as inactive. Returns a note if there were any.
    async fn unload_neighbours(
        &self,
        mut waiting: Vec<TopicName>,
        before: &HashMap<String, LedgerCandidate>,
        record: &dyn Record,
    ) -> Result<Option<String>> {
        let (mut preloaded, mut unloaded, mut last_load) = (0, 0, Instant::now());
        // No error ends the loop, because the broker may delete a neighbour that stays loaded.
        let mut recorded = Ok(());
        while !waiting.is_empty() {
            tokio::time::sleep(POLL_INTERVAL).await;
            let quiet = last_load.elapsed();
            let mut loaded = Vec::new();
            for name in std::mem::take(&mut waiting) {
                let Some(before) = before.get(&name.subject()) else { continue };
                let is_loaded = match self.source.seen(&name).await {
                    Ok(None) => continue,
                    // Loading adds a ledger to the list, unless the topic is terminated.
                    Ok(Some(seen)) if !before.terminated => seen != before.seen,
                    _ => quiet > QUIET_PERIOD / 2,
                };
                if is_loaded { &mut loaded } else { &mut waiting }.push(name);
            }
            if loaded.is_empty() && quiet >= QUIET_PERIOD {
                break;
            }
            let unload = |name: TopicName| async move {
                let (unloaded, note) = trim::unload_if_idle(None, &self.admin, &name, Checked::No).await;
                let evidence = json!({ "preloaded": name.subject(), "unloaded": unloaded, "note": note });
                (unloaded, record.record(evidence).await)
            };
            for (closed, result) in stream::iter(loaded).map(unload).buffered(WINDOW).collect::<Vec<_>>().await {
                (preloaded, unloaded, last_load) = (preloaded + 1, unloaded + usize::from(closed), Instant::now());
                recorded = recorded.and(result);
            }
        }
        recorded?;
        Ok((preloaded > 0).then(|| {
            let preloaded = counted(preloaded, "topic");
            format!("the broker preloaded {preloaded} and trimtab unloaded {unloaded}; the audit log names them")
        }))
    }
}
