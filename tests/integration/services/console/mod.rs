//! The console: its pages, access control and plan approval.

mod access;
mod approval;
pub(crate) mod browser;
mod fixture;
mod group;
mod responses;
mod totals;
