//! Finds why the messages of a stream are stored. It only reads, and no action depends on its result.

mod backlogs;
mod objects;
mod reads;

use trimtab_events::internal::byte_causes::{Cause, StoredPart};
use trimtab_events::internal::units::{show_seconds, show_size};
use trimtab_events::{JetStreamStream, StreamOwner, StreamRetention, SubscriberCandidate};
use trimtab_target_api::{Class, RateLimiter, Result, TargetError};

use super::account::Account;
use super::responses::StreamLayout;

/// The most sessions, subjects or objects of one cause that are looked up or named.
const MAX_NAMED: usize = 5;

/// The search for the causes in one stream.
pub(super) struct Diagnosis<'a> {
    pub(super) account: &'a Account,
    pub(super) limiter: &'a RateLimiter,
    pub(super) name: &'a str,
    pub(super) log: &'a SubscriberCandidate,
    pub(super) stream: &'a JetStreamStream,
    /// The consumers whose backlogs the plan releases.
    pub(super) released: &'a [&'a str],
}

impl Diagnosis<'_> {
    pub(super) async fn run(&self, layout: Option<StreamLayout>) -> Vec<StoredPart> {
        self.divide(layout).await.unwrap_or_else(|e| vec![self.unreadable(self.stream.messages, &e)])
    }

    async fn divide(&self, layout: Option<StreamLayout>) -> Result<Vec<StoredPart>> {
        let layout = match layout {
            Some(layout) => layout,
            None => self.read_stream(false).await?.layout,
        };
        let (stream, limits) = (self.stream, describe_limits(layout));
        let (cause, step) = match stream.retention {
            _ if stream.owner == StreamOwner::Trimtab => {
                (Cause::INTERNAL, "to keep less, lower [nats.sizes] in trimtab's configuration")
            }
            _ if self.name.starts_with("KV_tt_") => {
                (Cause::INTERNAL, "leave it, because trimtab keeps its state there")
            }
            _ if stream.sealed => (Cause::SEALED, "delete the whole stream when it is no longer needed"),
            StreamRetention::Unknown => (Cause::UNKNOWN, "upgrade trimtab, which does not know this retention policy"),
            StreamRetention::Interest | StreamRetention::WorkQueue => return Ok(self.divide_backlogs(layout).await),
            _ if stream.mirror => (Cause::MIRROR, "to keep less, set max_age or max_bytes on the mirror itself"),
            _ if self.name.starts_with("OBJ_") => return self.divide_objects(layout).await,
            _ if self.name.starts_with("KV_") => {
                (Cause::KEY_VALUE, "purge unused keys, or lower the bucket's history or TTL")
            }
            _ if self.name == "$MQTT_rmsgs" => {
                (Cause::INTERNAL, "to clear an MQTT topic, publish an empty retained message to it")
            }
            _ if self.name.starts_with('$') => (Cause::INTERNAL, "leave it to the server, which manages this stream"),
            _ if limits.is_some() => (Cause::WITHIN_LIMITS, "to keep less, lower the stream's limits"),
            _ => (Cause::NO_LIMITS, "set max_age or max_bytes on the stream if old messages may go"),
        };
        Ok(vec![self.part(cause, stream.messages, step).with(limits)])
    }

    fn part(&self, cause: Cause, messages: u64, next_step: impl Into<String>) -> StoredPart {
        StoredPart::new(self.stream, cause, messages, next_step)
    }

    fn unreadable(&self, messages: u64, error: &TargetError) -> StoredPart {
        let step = match error.class {
            Class::Refused => "allow trimtab's user the refused request (details in `plan --explain`)",
            _ => "plan again, because a request failed (details in `plan --explain`)",
        };
        self.part(Cause::UNKNOWN, messages, step).with([error.to_string()])
    }

    /// A command of the `nats` CLI with its purpose. Each `{}` in `template` takes one of `names`. `None` if a name
    /// would not survive printing and pasting.
    fn command(&self, purpose: &str, template: &str, names: &[&str]) -> Option<String> {
        let mut line = "nats ".to_owned();
        if let Some(domain) = self.account.api().prefix.strip_prefix("$JS.").and_then(|rest| rest.strip_suffix(".API"))
        {
            line += &format!("--js-domain {} ", quote(domain)?);
        }
        for (index, text) in template.split("{}").enumerate() {
            line += text;
            if let Some(name) = names.get(index) {
                line += &quote(name)?;
            }
        }
        Some(format!("{purpose}: `{line}`"))
    }
}

/// One shell word. The CLI takes a leading `-` for a flag, and a leading `@` for a file.
fn quote(name: &str) -> Option<String> {
    let is_printable = name.chars().all(|c| c.is_alphanumeric() || (c.is_ascii_graphic() && c != '`'));
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    (is_printable && !name.starts_with(['-', '@']))
        .then(|| if is_plain { name.to_owned() } else { format!("'{}'", name.replace('\'', r"'\''")) })
}

fn describe_limits(layout: StreamLayout) -> Option<String> {
    let StreamLayout { max_age_ns, max_bytes, max_msgs, max_msgs_per_subject, .. } = layout;
    let limits = [
        (max_age_ns > 0).then(|| format!("max_age {}", show_seconds(max_age_ns / 1_000_000_000))),
        (max_bytes > 0).then(|| format!("max_bytes {}", show_size(max_bytes))),
        (max_msgs > 0).then(|| format!("max_msgs {max_msgs}")),
        (max_msgs_per_subject > 0).then(|| format!("max_msgs_per_subject {max_msgs_per_subject}")),
    ];
    let limits: Vec<String> = limits.into_iter().flatten().collect();
    (!limits.is_empty()).then(|| format!("the stream has {}", limits.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::quote;

    #[test]
    fn names_are_quoted_or_get_no_command() {
        assert_eq!(["A-1", "$O.b", "it's"].map(|name| quote(name).unwrap()), ["A-1", "'$O.b'", r"'it'\''s'"]);
        assert!(["-f", "@file", "a`b", "a\u{1b}", "a\u{202e}"].iter().all(|name| quote(name).is_none()));
    }
}
