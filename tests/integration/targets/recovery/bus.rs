//! Recovery with workers on the bus. Whether workers join, crash, send wrong reports or are absent, the log dir ends up
//! with the same files as after a recovery by one process.

mod bad_reports;
mod fixture;
mod in_process;
mod nats;
mod shipped_users;
