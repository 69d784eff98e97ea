//! Undoes an action. A reset consumer is moved back, and a deleted one is recreated at its old position from the
//! configuration in the audit log. Removed messages cannot be restored, so the consumer gets only those that remain.

use serde_json::{Map, Value};
use trimtab_events::internal::FromJson;
use trimtab_events::{Consume, Decision, JetStreamStream, Log, SubscriberCandidate, Verdict};

use super::act::JetStreamAct;
use super::admin::ConsumerAdmin;
use super::names::StreamName;
use crate::{Effect, Permit, Skipped, Undo};
use trimtab_target_api::{Class, Result, TargetError};

/// A consumer's state before the action, from the audit log.
struct SavedConsumer {
    created: String,
    config: Map<String, Value>,
    floor: u64,
}

impl SavedConsumer {
    /// The next sequence to deliver: the first unacknowledged one, or the stream's first if that is later. The server
    /// refuses to reset a `by_start_time` consumer to before the stream's first sequence.
    fn next(&self, stream: &JetStreamStream) -> u64 {
        self.floor.saturating_add(1).max(stream.first)
    }
}

pub(super) async fn undo(act: &JetStreamAct, undo: &Undo, permit: &Permit) -> Result<Effect> {
    let Decision { verdict, subject, consume, .. } = &undo.decision;
    let failed = |class, why: &str| TargetError::new(class, format!("undoing {verdict} on {subject}"), why);
    let consume = consume.as_ref().ok_or_else(|| failed(Class::Invalid, "the decision names no consumer"))?;
    match verdict {
        Verdict::Consume | Verdict::DeleteSubscription => {}
        Verdict::Mark => return Err(undo.impossible()),
        _ => return Err(failed(Class::Invalid, "purged messages cannot be restored")),
    }
    let name = StreamName::of_subject(&consume.log).ok_or_else(|| failed(Class::Invalid, "invalid stream name"))?;
    let saved = undo.evidence.iter().rev().find_map(|evidence| find_saved_consumer(evidence, &consume.subscription));
    let saved =
        saved.ok_or_else(|| failed(Class::Invalid, "the audit log does not contain the consumer's previous state"))?;
    let admin = act.connect(&name, permit).await?;
    admin.limiter.acquire().await;
    let stream = admin.stream_info().await?;
    if undo.evidence.iter().find_map(stream_created_ns).is_some_and(|created_ns| created_ns != stream.created_ns) {
        let why = "the stream has another creation time than in the audit log, so this is another cluster or the stream \
                   was recreated; check --from";
        return Err(failed(Class::Invalid, why));
    }
    let mut effect = Effect::default();
    if let Some(gone @ 1..) = stream.first.checked_sub(saved.floor + 1) {
        let noun = if gone == 1 { "sequence" } else { "sequences" };
        effect.notes.push(format!(
            "the stream now starts at {}; {gone} {noun} after the consumer's old position cannot be restored",
            stream.first
        ));
    }
    match verdict {
        Verdict::Consume => effect.skipped = move_back(&admin, &saved, saved.next(&stream), consume).await?,
        _ => recreate(&admin, saved, &stream, consume, &mut effect).await?,
    }
    Ok(effect)
}

/// Returns why the consumer was not moved, if it was not.
async fn move_back(
    admin: &ConsumerAdmin<'_>,
    saved: &SavedConsumer,
    next: u64,
    consume: &Consume,
) -> Result<Option<Skipped>> {
    let name = &consume.subscription;
    let changed = |says: String, alive| Ok(Some(Skipped { rule: "changed", says, alive }));
    let Some(info) = admin.info(name).await? else {
        return changed(format!("consumer {name:?} no longer exists"), false);
    };
    if info.created != saved.created {
        changed(format!("consumer {name:?} was recreated after the action"), false)
    } else if i64::try_from(info.floor()) != Ok(consume.to.entry) {
        changed(format!("consumer {name:?} has moved to sequence {} since the action", info.floor()), true)
    } else {
        admin.reset(name, next, None).await.map(|()| None)
    }
}

async fn recreate(
    admin: &ConsumerAdmin<'_>,
    saved: SavedConsumer,
    stream: &JetStreamStream,
    consume: &Consume,
    effect: &mut Effect,
) -> Result<()> {
    let (name, next) = (&consume.subscription, saved.next(stream));
    if admin.info(name).await?.is_some() {
        let says = format!("consumer {name:?} already exists");
        effect.skipped = Some(Skipped { rule: "changed", says, alive: true });
        return Ok(());
    }
    let mut config = saved.config;
    config.remove("pause_until");
    if let Some(Value::Object(labels)) = config.get_mut("metadata") {
        labels.retain(|key, _| !key.starts_with("_nats."));
    }
    // Only a consumer with a fixed start can be reset. Any other gets its old position as its start.
    let text = |key: &str| config.get(key).and_then(Value::as_str).unwrap_or_default();
    let can_reset_back =
        stream.can_reset && matches!(text("deliver_policy"), "all" | "by_start_sequence" | "by_start_time");
    let starts_there = text("deliver_policy") == "all" && next == stream.first;
    if !can_reset_back && !starts_there {
        effect.notes.push(format!(
            "the consumer had deliver_policy = {:?}; it now uses by_start_sequence to start at its old position",
            text("deliver_policy")
        ));
        config.insert("deliver_policy".to_owned(), "by_start_sequence".into());
        config.insert("opt_start_seq".to_owned(), next.into());
        config.remove("opt_start_time");
    }
    admin.create(name, &config).await?;
    if can_reset_back {
        admin.reset(name, next, None).await?;
    }
    Ok(())
}

fn stream_created_ns(evidence: &Value) -> Option<i64> {
    let log = SubscriberCandidate::from_json_value(evidence).ok()?;
    let Log::JetStream(stream) = log.log else { return None };
    Some(stream.created_ns)
}

fn find_saved_consumer(evidence: &Value, name: &str) -> Option<SavedConsumer> {
    let consumers = evidence["consumers"].as_array()?;
    let one = consumers.iter().find(|one| one["name"] == name)?;
    Some(SavedConsumer {
        created: one["created"].as_str()?.to_owned(),
        config: one["config"].as_object()?.clone(),
        floor: one["floor"].as_u64()?,
    })
}
