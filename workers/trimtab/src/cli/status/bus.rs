//! Reads the workers, the queues and the dead letters of a bus.

#[cfg(feature = "nats")]
use trimtab_state::internal::status::{Kind, Queue};
use trimtab_state::internal::status::{Pipeline, Problem};

use crate::wiring::Backends;

/// How long to wait for further processes of a role after one has replied.
#[derive(Clone, Copy)]
pub(crate) enum Patience {
    /// For a list of the processes.
    Thorough,
    /// For warnings beside another result, which should not wait for them.
    Brief,
}

pub(crate) async fn read_pipeline(backends: &Backends, patience: Patience) -> Pipeline {
    #[cfg(feature = "nats")]
    if let Some(nats) = &backends.nats {
        let client = nats.client();
        let (workers, queues) = tokio::join!(super::discovery::find_workers(&client, patience), read_queues(nats));
        let mut failures = Vec::new();
        let workers = workers.map_err(|why| failures.push(Problem::unknown("the list of workers", why))).ok();
        let queues = queues.map_err(|why| failures.push(Problem::unknown("the state of the queues", why))).ok();
        return Pipeline { workers, queues, failures };
    }
    let _ = (backends, patience);
    Pipeline::default()
}

#[cfg(feature = "nats")]
async fn read_queues(nats: &trimtab_bus::JetStream) -> trimtab_bus::Result<Vec<Queue>> {
    let mut queues = Vec::new();
    for role in trimtab_bus::Role::ALL {
        queues.extend(nats.queues(role).await?.into_iter().map(|queue| Queue {
            role: role.name(),
            stream: queue.stream,
            consumer: queue.consumer,
            target: queue.target,
            depth: queue.depth,
            paused_until: queue.paused_until,
            retired: queue.retired,
        }));
    }
    Ok(queues)
}

/// The number of dead letters of all targets. Adds a problem if there are any, or if they cannot be counted.
pub(super) async fn count_dead_letters(backends: &Backends, problems: &mut Vec<Problem>) -> Option<u64> {
    #[cfg(feature = "nats")]
    if let Some(nats) = &backends.nats {
        let stats = nats.dead_letter_stats().await;
        let dead = stats.map_err(|why| problems.push(Problem::unknown("the number of dead letters", why))).ok()?.dead;
        if dead > 0 {
            let letters = trimtab_events::internal::count(dead, "dead letter");
            let message = format!("the bus has {letters}; see the causes with `trimtab dead list`");
            problems.push(Problem::new(Kind::DeadLetters, None, &message));
        }
        return Some(dead);
    }
    let _ = (backends, problems);
    None
}

/// The buckets and work queues that are nearly full.
pub(super) async fn check_capacity(backends: &Backends) -> Vec<Problem> {
    #[cfg(feature = "nats")]
    if let Some(nats) = &backends.nats {
        return super::capacity::check(nats).await;
    }
    let _ = backends;
    Vec::new()
}
