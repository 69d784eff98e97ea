//! Tests of the stale-subscriber rules on constructed logs, and of the activity history across scans.

mod agreement;
mod builders;
mod cases;
mod history;
mod jetstream;
mod jetstream_responses;
mod reports;
mod retention;
mod unplanned;
