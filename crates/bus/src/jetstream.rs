//! The bus over NATS JetStream: one stream per kind of event, one durable consumer per role.
//!
//! | stream | subjects | consumer |
//! | --- | --- | --- |
//! | `TT_REQ` | `trimtab.req.<target>` | `scanner` |
//! | `TT_CAND` | `trimtab.cand.<target>.<kind>.<shard>` | `decider` |
//! | `TT_DEC` | `trimtab.dec.<target>.<action>.<shard>.<key>` | `executor` |
//! | `TT_RES` | `trimtab.res.<target>.<outcome>` | `audit` |
//! | `TT_JOB` | `trimtab.job.<lane>.<shard>.<key>` | `recovery-<lane>`, created on first use |
//! | `TT_REP` | `trimtab.rep.<lane>.<state>` | `finisher-<lane>`, created on first use |
//! | `TT_DLQ` | `trimtab.dlq.<role>.<target>` | none |
//! | `TT_ADV` | the server's advisories about those consumers | `janitor` |
//!
//! A bus with several targets is split: `scanner`, `decider` and `executor` are replaced by a filtered consumer
//! `<role>-<target>` for each target. `split` does this, and `target_queues` receives from them.
//!
//! `streams` defines the streams and consumers, and `setup` creates them. `bus` sends an event through `publish` and
//! receives it through `pull`. `kv` is the store on the same connection.

mod bus;
mod capacity;
mod compression;
mod connect;
mod dead_letters;
mod differences;
mod ensure;
mod join;
mod kv;
mod link;
mod options;
mod pool;
mod provision;
mod publish;
mod pull;
mod queues;
pub(crate) mod records;
pub(crate) mod recovery;
mod registry;
mod results;
mod servers;
mod setup;
mod split;
mod stored_message;
mod streams;
mod target_bus;
mod target_queues;
pub(crate) mod usage;

pub use bus::JetStream;
pub use capacity::Requirements;
pub use connect::Connection;
pub use dead_letters::DeadLetterStats;
pub use kv::KvStore;
pub use options::{BusSizes, Credentials, NatsOptions, NatsSettings, Tls};
pub use queues::QueueStatus;
pub use results::{Results, ResultsCursor};
pub use setup::Definition;
