//! Plans, applies and audits cleanups from another program.
//!
//! A [`Client`] has the checks of the commands with the same names: protections, safety limits, revalidation and the
//! audit log. Every action passes through the executor. Nothing is printed; warnings are `tracing` events.
//!
//! ```no_run
#![doc = include_str!("api/example.rs")]
//! ```
//!
//! # Concurrency and cancellation
//!
//! Each `async` call runs on threads of its own, so it works with any async runtime. It opens its connections, the
//! store and the audit log, and closes them before it returns. In one state directory, only one call or command at a
//! time can apply a plan or remember a scan, one change protections, one undo, and one plan with `ask_brokers`. Another
//! fails with [`ErrorKind::Failed`].
//!
//! Dropping a call's future is like SIGTERM for a command: no further action starts, and those in flight finish in the
//! background. A process that exits before then interrupts them, as SIGKILL would. To wait for them, call
//! [`Client::stop`] and await the call instead.

mod apply;
mod audit;
mod client;
mod error;
pub(crate) mod execution;
pub(crate) mod plan;
pub(crate) mod planning;
mod protect;
mod recover;
mod scope;
mod settings;
mod undo;

pub use self::apply::{Outcome, Status};
pub use self::audit::{AuditLog, AuditRecord};
pub use self::client::Client;
pub use self::error::{Error, ErrorKind, Result};
pub use self::plan::{Item, Plan, Totals};
pub use self::recover::{Recovery, RecoveryOptions, recover};
pub use self::scope::Scope;
pub use self::settings::Settings;
pub use self::undo::Undone;
