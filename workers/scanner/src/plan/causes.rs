//! Gives each byte of a stream that the plan does not free a cause and a next step.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use trimtab_events::internal::byte_causes::{ByteCause, ByteCauses, Cause, StoredPart};
use trimtab_events::internal::count;
use trimtab_events::internal::units::show_size;
use trimtab_events::{Candidate, Decision, Log, PlanItem, Reason, SubscriberCandidate, Verdict, subscriber_subject};
use trimtab_policy::internal::stream_protection;
use trimtab_policy::{Context, Policy, protection_of};
use trimtab_target_api::Inventory;

/// The most parts of one cause that a stream's explanation lists.
const MAX_LISTED: usize = 5;

const PROTECTED_STEP: &str = "lift the protection when the messages are no longer needed";

/// The kept parts of one stream, largest first.
pub(super) struct KeptParts<'a> {
    subject: &'a str,
    parts: Vec<StoredPart>,
}

impl<'a> KeptParts<'a> {
    /// Returns `None` unless the candidate is a stream that keeps data.
    pub(super) async fn find(
        inventory: &dyn Inventory,
        candidate: &'a Candidate,
        decisions: &[Decision],
        policy: &Policy,
        context: &Context<'_>,
    ) -> Option<KeptParts<'a>> {
        let Candidate::Subscriber(log) = candidate else { return None };
        let Log::JetStream(stream) = &log.log else { return None };
        let actions = || decisions.iter().filter(|one| one.verdict.acts() && one.verdict != Verdict::Mark);
        let freed = actions().map(|one| u64::try_from(one.bytes).unwrap_or(0)).fold(0, u64::saturating_add);
        let kept = stream.bytes.checked_sub(freed).filter(|kept| *kept > 0)?;
        let released: Vec<&str> =
            actions().filter_map(|one| Some(one.consume.as_ref()?.subscription.as_str())).collect();
        let whole = |cause, step| StoredPart::new(stream, cause, stream.messages, step);
        let mut parts = match stream_protection(&log.subject, stream, policy, context) {
            Some(why) => vec![whole(Cause::PROTECTED, PROTECTED_STEP).with([why.says])],
            None => inventory.stored_parts(log, &released).await,
        };
        parts.retain(|part| part.messages > 0);
        if parts.is_empty() {
            parts.push(whole(Cause::UNKNOWN, "plan again"));
        }
        apply_verdicts(&mut parts, log, decisions);
        fit(&mut parts, kept, &released);
        Some(KeptParts { subject: &log.subject, parts })
    }

    pub(super) fn add_to(&self, totals: &mut ByteCauses) {
        for part in &self.parts {
            let largest = part.consumer.as_ref().map(|name| subscriber_subject(self.subject, name));
            let total = ByteCause {
                description: part.cause.description.to_owned(),
                bytes: part.bytes,
                messages: part.messages,
                largest: largest.unwrap_or_else(|| self.subject.to_owned()),
                largest_bytes: part.bytes,
                next_step: part.next_step.clone(),
            };
            totals.add(part.cause.code.to_owned(), total);
        }
    }

    /// The stream's item, with the causes and next steps as its reasons.
    pub(super) fn into_item(self) -> PlanItem {
        let reason = |rule: &'static str, says| Reason { rule: rule.into(), says, inputs: Default::default() };
        let stored = |cause: Cause, bytes: u64, holder: String| Reason {
            inputs: [("cause".into(), cause.code.into()), ("bytes".into(), bytes.to_string().into())].into(),
            ..reason("stored", format!("{} {} ({holder})", show_size(bytes), cause.description))
        };
        let (mut reasons, mut seen) = (Vec::new(), BTreeMap::<Cause, (usize, u64)>::new());
        for part in self.parts {
            let (number, unlisted_bytes) = seen.entry(part.cause).or_default();
            *number += 1;
            if *number > MAX_LISTED {
                *unlisted_bytes += part.bytes;
                continue;
            }
            let consumer = part.consumer.map(|name| format!(", consumer {name:?}")).unwrap_or_default();
            reasons.push(stored(part.cause, part.bytes, count(part.messages, "message") + &consumer));
            reasons.push(reason("next-step", format!("next step: {}", part.next_step)));
            reasons.extend(part.details.into_iter().map(|text| reason("detail", text)));
        }
        for (cause, (number, bytes)) in seen.into_iter().filter(|(_, (number, _))| *number > MAX_LISTED) {
            reasons.push(stored(cause, bytes, count(number - MAX_LISTED, "more consumer")));
        }
        let (kind, subject) = ("log".to_owned(), self.subject.to_owned());
        PlanItem {
            kind,
            subject,
            verdict: Verdict::Keep,
            ledgers: Vec::new(),
            bytes: 0,
            holder: None,
            reasons,
            decision: None,
        }
    }
}

/// Corrects the parts that a rule or a protection keeps. `decisions` has one entry per subscriber, and then possibly
/// one for the stream.
fn apply_verdicts(parts: &mut [StoredPart], log: &SubscriberCandidate, decisions: &[Decision]) {
    let by_name: BTreeMap<_, _> = log.subscribers.iter().map(|one| &one.name).zip(decisions).collect();
    let has_ttl = decisions.get(log.subscribers.len()).is_some_and(|one| one.verdict != Verdict::Skip);
    for part in parts {
        let (cause, step) = match part.consumer.as_ref().and_then(|name| by_name.get(name)) {
            Some(one) if protection_of(one.verdict, &one.reasons).is_some() => (Cause::PROTECTED, PROTECTED_STEP),
            Some(one) if one.verdict == Verdict::Mark => {
                (part.cause, "apply this plan, and plan again after the grace period")
            }
            None if has_ttl && part.cause == Cause::NO_LIMITS => {
                (Cause::TTL_RULE, "check the rule's settings and the stream's slowest consumer")
            }
            _ => continue,
        };
        (part.cause, part.next_step) = (cause, step.to_owned());
    }
}

/// Makes the parts add up to `kept`. The freed bytes come from the released backlogs first, then from messages without
/// a consumer.
fn fit(parts: &mut Vec<StoredPart>, kept: u64, released: &[&str]) {
    parts.sort_by_key(|part| part.consumer.as_deref().map_or(1, |name| if released.contains(&name) { 2 } else { 0 }));
    let mut rest = kept;
    for part in parts.iter_mut() {
        if part.bytes > rest {
            let (messages, bytes) = (u128::from(part.messages), u128::from(part.bytes));
            part.messages = u64::try_from((messages * u128::from(rest) + bytes / 2) / bytes).unwrap_or(u64::MAX);
            // Less than half a message is a rounding error.
            part.bytes = if part.messages == 0 { 0 } else { rest };
        }
        rest -= part.bytes;
    }
    parts.sort_by_key(|part| Reverse(part.bytes));
    if let Some(largest) = parts.first_mut() {
        largest.bytes += rest;
    }
    parts.retain(|part| part.bytes > 0);
}
