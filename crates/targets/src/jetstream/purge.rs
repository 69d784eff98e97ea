//! Purges a stream after checking its readers, by subject filter and in measured steps.

use std::time::{Duration, Instant};

use trimtab_events::internal::units::show_size;
use trimtab_events::subjects::overlap;
use trimtab_events::{ImpliedReader, JetStreamStream};

use super::admin::ConsumerAdmin;
use trimtab_target_api::internal::last_check::has_refused;
use trimtab_target_api::{Result, Skipped};

/// How long one action purges in steps. The next scan continues.
const STEPS_FOR: Duration = Duration::from_secs(20);
/// How often the readers are checked again between steps.
const RECHECK_EVERY: Duration = Duration::from_secs(1);

/// Reads all readers of the stream. Returns the filter with which a purge up to `to` is safe, or why it is not safe.
///
/// `released` are the paused stale consumers that give up their messages, starting with the one that the purge is for.
pub(super) async fn check_readers(
    admin: &ConsumerAdmin<'_>,
    released: &[&str],
    to: u64,
) -> Result<std::result::Result<Option<String>, Skipped>> {
    let (mut stream, readers) = admin.readers().await?;
    let (subscribers, states): (Vec<_>, Vec<_>) = readers.into_iter().unzip();
    stream.consumers = states;
    let readers = || subscribers.iter().map(|subscriber| subscriber.name.as_str()).zip(&stream.consumers);
    let owner = readers().find(|(name, _)| Some(name) == released.first()).and_then(|(_, state)| state.present());
    let filter = owner.map_or(&[][..], |owner| stream.purge_filter(owner));
    for (name, state) in readers().filter(|(name, _)| !released.contains(name)) {
        if state.present().is_none_or(|state| state.needs() && state.floor < to && overlap(&state.filters, filter)) {
            let kind = if ImpliedReader::parse(name).is_some() { "reader" } else { "consumer" };
            let says = format!("{kind} {name:?} needs what would be purged");
            return Ok(Err(Skipped { rule: "changed", says, alive: false }));
        }
    }
    Ok(Ok(filter.first().cloned()))
}

/// Purges up to `to` in steps that each leave at least `keep_bytes`, and measures the stream after each step.
///
/// Returns the last purged sequence, and a note if the purge stopped before `to`.
pub(super) async fn in_steps(
    admin: &ConsumerAdmin<'_>,
    before: &JetStreamStream,
    to: u64,
    keep_bytes: u64,
) -> Result<(u64, Option<String>)> {
    let (started, mut checked) = (Instant::now(), Instant::now());
    let mut stream = before.clone();
    let mut purged = stream.first.saturating_sub(1);
    let stop = loop {
        let next = stream.last_removable(keep_bytes).min(to);
        if purged >= to || stream.first > to {
            return Ok((to, None));
        } else if next <= purged.max(stream.first.saturating_sub(1)) {
            break format!("another step could leave less than {}", show_size(keep_bytes));
        } else if started.elapsed() > STEPS_FOR {
            break format!("one action purges for at most {} s, and the next scan continues", STEPS_FOR.as_secs());
        }
        match admin.purge(next + 1, None, None).await {
            // The earlier steps must still be measured.
            Err(_) if has_refused(admin.permit) && purged >= before.first => {
                break "its next step was refused".to_owned();
            }
            result => result?,
        }
        purged = next;
        if checked.elapsed() > RECHECK_EVERY {
            if let Err(why) = check_readers(admin, &[], to).await? {
                break why.says;
            }
            checked = Instant::now();
        }
        // The second permit is for the next purge, so that nothing waits between this check and that call.
        admin.limiter.acquire_many(2).await;
        stream = admin.stream_info().await?;
        if stream.created_ns != before.created_ns {
            break "the stream was recreated".to_owned();
        }
    };
    Ok((purged, Some(format!("the purge stopped at sequence {purged}: {stop}"))))
}
