//! Reports the buckets and work queues that refuse writes, or soon will.

use trimtab_bus::internal::{StreamUsage, Usage, read_usage};
use trimtab_bus::{BusError, JetStream};
use trimtab_events::internal::count;
use trimtab_state::internal::status::{Kind, Problem};

use crate::cli::nats::BUCKETS;

/// From here on, the largest document no longer fits into the smallest bucket.
const BUCKET_PERCENT: u64 = 75;
/// Higher, because a queue is sized for one scan.
const QUEUE_PERCENT: u64 = 90;

pub(super) async fn check(nats: &JetStream) -> Vec<Problem> {
    let (mut problems, mut refused, mut failure) = (Vec::new(), 0_u64, None);
    for usage in read_usage(nats, &BUCKETS).await {
        match usage {
            Ok(usage) => problems.extend(nearly_full(&usage)),
            Err(BusError::Refused { .. }) => refused += 1,
            Err(error) => failure = Some(Problem::unknown("the free space of the bus", error)),
        }
    }
    if refused > 0 {
        let message = format!(
            "the free space of {} is unknown, because the server refused the request; load the current \
             deploy/nats/pipeline.conf, or let this user publish to $JS.API.STREAM.INFO.*",
            count(refused, "stream")
        );
        problems.push(Problem::new(Kind::SizeUnknown, None, &message));
    }
    problems.extend(failure);
    problems
}

fn nearly_full(StreamUsage { stream, role, bytes, messages }: &StreamUsage) -> Option<Problem> {
    let measure =
        |(usage, flag): (&Usage, _)| Some((usage.used.saturating_mul(100) / usage.limit?, usage.limit?, flag));
    let (percent, limit, flag) =
        [(bytes, "max-bytes"), (messages, "max-msgs")].into_iter().filter_map(measure).max()?;
    let raise = format!(
        "as the NATS admin user, run `nats stream edit {stream} --{flag} {} --force`",
        limit.get().saturating_mul(2)
    );
    let Some(role) = role.map(|role| role.name()) else {
        let message = format!(
            "bucket {stream} is {percent} % full, and work stops when a write does not fit; {raise} in a \
             terminal, accept its warning, and raise nats.sizes.bucket"
        );
        return (percent >= BUCKET_PERCENT).then(|| Problem::new(Kind::BucketFull, None, &message));
    };
    let message = format!(
        "queue {stream} is {percent} % full, and its publishers wait when an event does not fit; start another \
         `trimtab {role}`. To enlarge it, set nats.create = false and, {raise}"
    );
    (percent >= QUEUE_PERCENT).then(|| Problem::new(Kind::QueueFull, None, &message))
}
