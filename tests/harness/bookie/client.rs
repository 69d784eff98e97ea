//! Writes, deletes and verifies ledgers through `java/bookie/BookieRigClient.java`.

use std::sync::PoisonError;

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::BookieRig;
use crate::java::word;

impl BookieRig {
    /// Creates open ledgers without tags, each with a replica on every bookie.
    pub fn create_ledgers(&self, count: usize) -> Result<Vec<i64>> {
        self.create_ledgers_with(count, self.bookies.len(), &[])
    }

    /// Creates open ledgers with custom metadata, each on `replicas` writable bookies.
    pub fn create_ledgers_with(&self, count: usize, replicas: usize, tags: &[(&str, &str)]) -> Result<Vec<i64>> {
        let tags: Vec<_> = tags.iter().map(|(name, value)| format!("{}={}", word(name), word(value))).collect();
        let ids = self.run(&format!("create {count} {replicas} {}", tags.join(" ")))?;
        ids.split_whitespace().map(|id| Ok(id.parse()?)).collect()
    }

    /// Adds `entries` entries in total, round-robin. An id may repeat, to give its ledger a larger share. An entry has
    /// `size` bytes of content, and takes 40 more in an entry log.
    pub fn write(&self, ledgers: &[i64], entries: usize, size: usize) -> Result<()> {
        self.run_on(&format!("write {entries} {size}"), ledgers)
    }

    /// Closes ledgers.
    pub fn close(&self, ledgers: &[i64]) -> Result<()> {
        self.run_on("close", ledgers)
    }

    /// Deletes ledgers.
    pub fn delete(&self, ledgers: &[i64]) -> Result<()> {
        self.run_on("delete", ledgers)
    }

    /// Reads every entry of a ledger from each replica, and returns their number. Fails if one is unreadable or wrong.
    ///
    /// The read cache can hide damage, so restart the bookie first if the ledger was read before.
    pub fn verify(&self, ledger: i64) -> Result<u64> {
        let counts = self.run(&format!("verify {ledger}"))?;
        let (intact, bad) = counts.split_once(' ').with_context(|| format!("not two counts: {counts}"))?;
        ensure!(bad == "0", "ledger {ledger} has {bad} unreadable or wrong entries, and {intact} intact ones");
        Ok(intact.parse()?)
    }

    /// Marks a ledger as under-replicated, as the auditor does.
    pub fn mark_under_replicated(&self, ledger: i64) -> Result<()> {
        self.run(&format!("mark {ledger} lost-bookie:3181")).map(drop)
    }

    /// Clears the mark of the only under-replicated ledger, as a replication worker does.
    pub fn mark_replicated(&self, ledger: i64) -> Result<()> {
        self.run_on("unmark", &[ledger])
    }

    /// Writes a ZooKeeper node, creating it and its parents if necessary.
    pub fn put_node(&self, path: &str, value: &[u8]) -> Result<()> {
        self.run(&format!("put {} {}", word(path), word(&STANDARD.encode(value)))).map(drop)
    }

    /// Deletes a ZooKeeper node and everything below it.
    pub fn delete_node(&self, path: &str) -> Result<()> {
        self.run(&format!("rm {}", word(path))).map(drop)
    }

    /// The names of a ZooKeeper node's children.
    pub fn children(&self, path: &str) -> Result<Vec<String>> {
        Ok(self.run(&format!("ls {}", word(path)))?.split_whitespace().map(str::to_owned).collect())
    }

    fn run_on(&self, command: &str, ledgers: &[i64]) -> Result<()> {
        let ids: Vec<_> = ledgers.iter().map(i64::to_string).collect();
        self.run(&format!("{command} {}", ids.join(" "))).map(drop)
    }

    fn run(&self, command: &str) -> Result<String> {
        self.client.lock().unwrap_or_else(PoisonError::into_inner).run(command)
    }
}
