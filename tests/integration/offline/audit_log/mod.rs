//! The audit log's segments, index and archive.

mod archive;
mod fixture;
mod index;
mod received;
mod segments;
