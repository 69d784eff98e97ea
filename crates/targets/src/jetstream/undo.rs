//! The way back: a consumer that was moved is moved back, one that was deleted is made again from its recorded configuration, where it
//! stood. Messages that went are gone; it gets what is left of those that it had not taken.

use serde_json::{Map, Value};
use trimtab_events::{Consume, Decision, JetStreamStream, Log, SubscriberCandidate, Verdict};

use super::act::JetStreamAct;
use super::hands::Hands;
use super::names::StreamName;
use crate::{Effect, Skipped, Undo};
use trimtab_target_api::{Class, Result, TargetError};

/// How a consumer was, from the record.
struct Was {
    created: String,
    config: Map<String, Value>,
    floor: u64,
}

impl Was {
    /// The next message that it gets: the first that it had not taken, or what the stream begins with by now. Servers refuse to move one
    /// that began at a time to before the stream's beginning.
    fn next(&self, stream: &JetStreamStream) -> u64 {
        self.floor.saturating_add(1).max(stream.first)
    }
}

pub(super) async fn undo(act: &JetStreamAct, undo: &Undo) -> Result<Effect> {
    let Decision { verdict, subject, consume, .. } = &undo.decision;
    let failed = |class, why: &str| TargetError::new(class, format!("taking back {verdict} on {subject}"), why);
    let consume = consume.as_ref().ok_or_else(|| failed(Class::Invalid, "it says nothing of a consumer"))?;
    match verdict {
        Verdict::Consume | Verdict::DeleteSubscription => {}
        Verdict::Mark => return Err(undo.impossible()),
        _ => return Err(failed(Class::Invalid, "purged messages cannot be restored")),
    }
    let name =
        StreamName::of_subject(&consume.log).ok_or_else(|| failed(Class::Invalid, "it is not a stream's name"))?;
    let was = undo.evidence.iter().rev().find_map(|evidence| recorded(evidence, &consume.subscription));
    let was = was.ok_or_else(|| failed(Class::Invalid, "the record does not say how the consumer was"))?;
    let inventory = act.inventory();
    let hands = Hands::open(inventory.account(&name.account)?, inventory.pace(), &name).await?;
    hands.pace.one().await;
    let stream = hands.stream_info().await?;
    if undo.evidence.iter().find_map(stream_created_ns).is_some_and(|created_ns| created_ns != stream.created_ns) {
        let why = "the stream has another creation time than in the audit log, so this is another cluster or the stream \
                   was recreated; check --from";
        return Err(failed(Class::Invalid, why));
    }
    let mut effect = Effect::default();
    effect.notes.push(match stream.first.checked_sub(was.floor + 1) {
        None | Some(0) => "the stream still starts at or before the consumer's old position".to_owned(),
        Some(gone) => {
            format!(
                "the stream now starts at {}; {gone} sequences after the consumer's old position cannot be restored",
                stream.first
            )
        }
    });
    match verdict {
        Verdict::Consume => move_back(&hands, &was, was.next(&stream), consume, &mut effect).await?,
        _ => make_again(&hands, was, &stream, consume, &mut effect).await?,
    }
    Ok(effect)
}

async fn move_back(hands: &Hands<'_>, was: &Was, next: u64, consume: &Consume, effect: &mut Effect) -> Result<()> {
    let name = &consume.subscription;
    let changed = |says: String, alive| Some(Skipped { rule: "changed", says, alive });
    let Some(info) = hands.info(name).await? else {
        effect.skipped = changed(format!("consumer {name:?} does not exist any more"), false);
        return Ok(());
    };
    if info.created() != was.created {
        effect.skipped = changed(format!("consumer {name:?} was deleted and made anew since"), false);
    } else if i64::try_from(info.floor()) != Ok(consume.to.entry) {
        let says = format!("consumer {name:?} stands at {} by now: it went on by itself", info.floor());
        effect.skipped = changed(says, true);
    } else {
        hands.reset(name, next).await?;
    }
    Ok(())
}

async fn make_again(
    hands: &Hands<'_>,
    was: Was,
    stream: &JetStreamStream,
    consume: &Consume,
    effect: &mut Effect,
) -> Result<()> {
    let (name, next) = (&consume.subscription, was.next(stream));
    if hands.info(name).await?.is_some() {
        let says = format!("there is a consumer {name:?} again");
        effect.skipped = Some(Skipped { rule: "changed", says, alive: true });
        return Ok(());
    }
    let mut config = was.config;
    config.remove("pause_until");
    if let Some(Value::Object(labels)) = config.get_mut("metadata") {
        labels.retain(|key, _| !key.starts_with("_nats."));
    }
    // Only what began at a place that stays the same can be moved back to where it stood. Another one gets that place as its beginning.
    let text = |key: &str| config.get(key).and_then(Value::as_str).unwrap_or_default();
    let moves = stream.can_reset && matches!(text("deliver_policy"), "all" | "by_start_sequence" | "by_start_time");
    let starts_there = text("deliver_policy") == "all" && next == stream.first;
    if !moves && !starts_there {
        effect.notes.push(format!(
            "it began with deliver_policy = {:?}; now it begins by_start_sequence, which is where it stood",
            text("deliver_policy")
        ));
        config.insert("deliver_policy".to_owned(), "by_start_sequence".into());
        config.insert("opt_start_seq".to_owned(), next.into());
        config.remove("opt_start_time");
    }
    hands.create(name, &config).await?;
    if moves {
        hands.reset(name, next).await?;
    }
    Ok(())
}

fn stream_created_ns(evidence: &Value) -> Option<i64> {
    let log: SubscriberCandidate = serde_json::from_value(evidence.clone()).ok()?;
    let Log::JetStream(stream) = log.log else { return None };
    Some(stream.created_ns)
}

fn recorded(evidence: &Value, name: &str) -> Option<Was> {
    let consumers = evidence["consumers"].as_array()?;
    let one = consumers.iter().find(|one| one["name"] == name)?;
    Some(Was {
        created: one["created"].as_str()?.to_owned(),
        config: one["config"].as_object()?.clone(),
        floor: one["floor"].as_u64()?,
    })
}
