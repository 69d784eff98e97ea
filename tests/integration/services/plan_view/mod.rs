//! The view of a plan in `plan`, `show`, `apply` and the console, and the approval of a plan over a limit.

mod approval;
mod jetstream;
mod shell;
mod snapshots;
