//! Keeps an acknowledgement from splitting a chunked message.
//!
//! A chunked message spans several entries, possibly interleaved with other messages. A consumer would never receive a
//! message that is partly acknowledged, so a target position inside one is moved before its first chunk.
//!
//! Only the entry at the target position and the next one are inspected. A message whose chunks surround both, with
//! other messages in between, is not detected.

use trimtab_events::Position;

use super::Subscriptions;
use super::attach::{Attached, StepResult};
use super::types::{Skip, Subscriber};

/// Maximum number of entries to read when searching for a first chunk.
const MAX_LOOK_BACK: usize = 200;

impl Subscriptions {
    /// The last position at or before `up_to` that splits no message, with a note if it differs from `up_to`.
    pub(super) async fn align_to_message(
        &self,
        subscriber: &Subscriber,
        attached: &Attached<'_>,
        up_to: Position,
    ) -> StepResult<(Position, Option<String>)> {
        let ledgers = attached.ledgers.sequence();
        let mut reads = 0;
        let mut end = up_to;
        while let Some(message) = self.split_message(subscriber, attached, end).await? {
            let mut at = end;
            end = loop {
                if at <= attached.state.mark_delete {
                    // The first chunk is already acknowledged, so this action is not what splits the message.
                    return Ok((end, adjustment_note(up_to, end)));
                }
                reads += 1;
                if reads > MAX_LOOK_BACK {
                    let why = format!(
                        "{up_to} is inside a chunked message whose first chunk is not among the {MAX_LOOK_BACK} \
                             entries before it"
                    );
                    return Err(Skip::NoSuchEntry(why).into());
                }
                let before = ledgers.before(at);
                let first =
                    self.admin.read_chunk(&subscriber.topic, at).await?.is_some_and(|c| c.uuid == message && c.id == 0);
                match before {
                    Some(before) if first => break before,
                    Some(before) => at = before,
                    // This is the first entry of the topic.
                    None => break attached.state.mark_delete,
                }
            };
            if end <= attached.state.mark_delete {
                break;
            }
        }
        Ok((end, adjustment_note(up_to, end)))
    }

    /// The id of the message that an acknowledgement up to `end` would split.
    async fn split_message(
        &self,
        subscriber: &Subscriber,
        attached: &Attached<'_>,
        end: Position,
    ) -> StepResult<Option<String>> {
        if let Some(chunk) = self.admin.read_chunk(&subscriber.topic, end).await? {
            return Ok((chunk.id + 1 < chunk.total).then_some(chunk.uuid));
        }
        let next =
            attached.ledgers.sequence().after(end).filter(|next| attached.state.last.is_some_and(|last| *next <= last));
        let Some(next) = next else { return Ok(None) };
        let chunk = self.admin.read_chunk(&subscriber.topic, next).await?;
        Ok(chunk.filter(|chunk| chunk.id > 0).map(|chunk| chunk.uuid))
    }
}

fn adjustment_note(up_to: Position, end: Position) -> Option<String> {
    (end != up_to)
        .then(|| format!("{up_to} is inside a chunked message; acknowledged only up to {end}, before that message"))
}
