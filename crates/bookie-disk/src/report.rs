//! Gives every byte one cause, and ranks the topics and cursors.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};

use trimtab_events::{
    CauseBytes, CompactionSettings, DamagedLog, DiskCause, DiskReport, DiskSource, HeldBytes, TopicDiskUsage,
    subscriber_subject,
};
use trimtab_target_api::ledger_table::{LedgerTable, NameId};

use crate::advice::next_step;
use crate::directory::LogFile;
use crate::forecast::{Forecaster, find_active_logs};
use crate::{BookieDisk, LogState};

impl BookieDisk {
    /// Builds the report, with the `top` largest topics and cursors. `ledgers` is the filled-in
    /// [`BookieDisk::ledger_table`].
    pub fn report(&self, ledgers: &LedgerTable, settings: &CompactionSettings, top: usize) -> DiskReport {
        let mut tally = Tally {
            ledgers,
            report: DiskReport::default(),
            forecaster: Forecaster::new(settings.clone()),
            causes: BTreeMap::new(),
            names: vec![Usage::default(); ledgers.name_count()],
        };
        for directory in &self.directories {
            for (log, is_active) in directory.logs.iter().zip(find_active_logs(&directory.logs, settings)) {
                tally.add_log(log, is_active);
            }
            tally.add(DiskCause::Index, directory.other_bytes);
            tally.report.directories.push(directory.summary.clone());
            tally.report.warnings.extend(directory.problems.iter().cloned());
        }
        let mut report = tally.finish(top);
        report.warnings.extend(ledgers.problems().iter().cloned());
        report.complete = report.warnings.is_empty() && report.damaged.is_empty();
        report.warnings.extend(self.describe_doubts().chain(ledgers.warnings().iter().cloned()));
        report.bookie = self.id().to_owned();
        report.instance_id = self.instance_id().map(str::to_owned);
        report
    }

    /// Signs that the given directories are not the bookie's ledger directories.
    fn describe_doubts(&self) -> impl Iterator<Item = String> {
        let given = self.directories.len();
        let missing = self.cookie.directory_count.filter(|count| *count > given).map(|count| {
            format!("the bookie has {count} ledger directories, but the report covers {given}; give all of them")
        });
        // An index directory has the same cookie.
        let without_logs = self.directories.iter().filter(|directory| directory.logs.is_empty()).map(|directory| {
            format!("{} has no entry logs; check that it is in ledgerDirectories", directory.summary.path)
        });
        missing.into_iter().chain(without_logs)
    }
}

/// The bytes of one topic.
#[derive(Clone, Copy, Default)]
struct Usage {
    live: u64,
    pinned: u64,
    dead: u64,
    held: u64,
    /// Only the slowest cursor of a topic counts as holding its data.
    holder: Option<NameId>,
}

struct Tally<'a> {
    ledgers: &'a LedgerTable,
    report: DiskReport,
    forecaster: Forecaster,
    causes: BTreeMap<DiskCause, u64>,
    /// Indexed by [`NameId`].
    names: Vec<Usage>,
}

impl Tally<'_> {
    fn add(&mut self, cause: DiskCause, bytes: u64) {
        *self.causes.entry(cause).or_default() += bytes;
    }

    fn add_log(&mut self, log: &LogFile, is_active: bool) {
        self.count_read(log);
        if let LogState::Damaged(why) = &log.content.state {
            self.report.damaged.push(DamagedLog {
                path: log.path.display().to_string(),
                bytes: log.size,
                why: why.clone(),
            });
            return self.add(DiskCause::Damaged, log.size);
        }
        let (mut live, mut dead, mut live_topics) = (0, 0, Vec::new());
        for (id, bytes) in log.content.ledgers.iter() {
            let ledger = self.ledgers.get(id).copied().unwrap_or_default();
            let Some(cause) = ledger.live_cause() else {
                dead += bytes;
                ledger.topic.inspect(|topic| self.names[topic.index()].dead += bytes);
                continue;
            };
            live += bytes;
            self.add(cause, bytes);
            if let Some(topic) = ledger.topic {
                self.names[topic.index()].live += bytes;
                live_topics.push((topic, bytes));
                if cause == DiskCause::Held {
                    self.names[topic.index()].held += bytes;
                    self.names[topic.index()].holder = ledger.holder;
                }
            }
        }
        let cause = if is_active { DiskCause::ActiveLog } else { self.forecaster.add_log(log, live, dead) };
        self.add(cause, dead);
        self.add(DiskCause::Overhead, log.size - live - dead);
        if cause == DiskCause::AboveThreshold {
            for (topic, bytes) in live_topics {
                self.names[topic.index()].pinned += (u128::from(dead) * u128::from(bytes) / u128::from(live)) as u64;
            }
        }
    }

    fn count_read(&mut self, log: &LogFile) {
        let reads = &mut self.report.reads;
        if log.content.state == LogState::Mapped {
            reads.sealed_logs += 1;
            reads.sealed_bytes += log.size;
            reads.sealed_bytes_read += log.bytes_read;
        } else {
            reads.scanned_logs += 1;
            reads.scanned_bytes_read += log.bytes_read;
        }
    }

    /// The `top` names with the largest key, leaving out those whose key is 0.
    fn rank(&self, top: usize, key: impl Fn(&Usage) -> (u64, u64)) -> Vec<(String, Usage)> {
        let usage = |id: NameId| self.names[id.index()];
        let mut ranked: Vec<_> = self.ledgers.names().filter(|(id, _)| key(&usage(*id)) > (0, 0)).collect();
        ranked.sort_unstable_by_key(|(id, name)| (Reverse(key(&usage(*id))), *name));
        ranked.into_iter().take(top).map(|(id, name)| (name.to_owned(), usage(id))).collect()
    }

    fn finish(self, top: usize) -> DiskReport {
        let topics = self.rank(top, |usage| (usage.live + usage.pinned, usage.dead));
        let holders = self.rank(top, |usage| (usage.held, 0));
        let mut report = self.report;
        report.source = DiskSource::Files;
        report.total_bytes = Some(report.directories.iter().map(|directory| directory.bytes).sum());
        report.forecast = Some(self.forecaster.forecast);
        for (cause, bytes) in self.causes.into_iter().filter(|(_, bytes)| *bytes > 0) {
            report.causes.push(CauseBytes { cause, bytes, next_step: next_step(cause).to_owned() });
        }
        for (topic, Usage { live, pinned, dead, .. }) in topics {
            report.topics.push(TopicDiskUsage { topic, live_bytes: live, pinned_bytes: pinned, dead_bytes: dead });
        }
        let cursors: HashSet<NameId> = holders.iter().filter_map(|(_, usage)| usage.holder).collect();
        let cursors: HashMap<NameId, &str> = self.ledgers.names().filter(|(id, _)| cursors.contains(id)).collect();
        for (topic, usage) in holders {
            let cursor = usage.holder.and_then(|id| cursors.get(&id)).copied().unwrap_or_default();
            report.holders.push(HeldBytes { cursor: subscriber_subject(&topic, cursor), bytes: usage.held });
        }
        report
    }
}
