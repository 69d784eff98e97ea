//! Stored protections outlast the loss of their store, the renaming of their target and an upgrade.

mod backups;
mod losses;
mod names;
mod renames;
mod upgrade;

use trimtab_tests::streams::{StreamServer, let_messages_expire};

const S0: &str = "jetstream://$G/S0";
const S1: &str = "jetstream://$G/S1";
const ACCEPT: &[&str] = &["protect", "--accept", "--by", "anna"];
const RUN: &[&str] = &["run", "--apply"];

/// Servers with three streams each, whose messages have expired.
fn start_servers<const N: usize>() -> [StreamServer; N] {
    let servers = [3; N].map(StreamServer::start);
    let_messages_expire();
    servers
}

/// A target whose rule purges every stream.
fn section(name: &str, server: &StreamServer) -> String {
    server.section(name, &[0, 1, 2])
}

/// The file in which a state directory remembers its only store.
fn memory_file(state: &std::path::Path) -> String {
    let mut files = state.read_dir().unwrap().map(|entry| entry.unwrap().path().display().to_string());
    files.find(|file| file.contains("/protections-")).unwrap()
}
