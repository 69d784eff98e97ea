//! Tests of the stale-subscriber rules on constructed logs, and of the activity history across scans.

mod agreement;
mod builders;
mod cases;
mod filters;
mod history;
mod jetstream;
mod jetstream_responses;
mod loads;
mod overlaps;
mod reports;
mod retention;
mod sweep;
mod unplanned;
