//! Reads the results that remote executors, scanners and recovery workers publish on NATS, because their audit logs may
//! be on other machines. The feed is read independently of the audit worker and consumes nothing. An outcome is shown
//! only if a trusted key signed it.

use schemars::JsonSchema;
use serde::Serialize;

use super::Console;

/// The status of the feed of outcomes from remote executors.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "HearingView")]
pub(super) struct FeedStatus {
    /// When the feed was last read to its end, in milliseconds since the Unix epoch.
    pub(super) until_ms: Option<i64>,
    /// Why the feed cannot be read at present, if it cannot.
    pub(super) failed: Option<String>,
    /// Outcomes that are hidden because no trusted executor signed them.
    pub(super) unsigned: u64,
    /// Results that left the stream before they were read. The list of actions lacks them.
    pub(super) missed: u64,
}

impl Console {
    /// The feed's status; `None` if this console does not read the feed.
    pub(super) fn feed_status(&self) -> Option<FeedStatus> {
        self.feed.lock().clone()
    }

    fn update_feed_status(&self, change: impl FnOnce(&mut FeedStatus)) {
        change(self.feed.lock().get_or_insert_default());
    }

    /// Shows on the pages why outcomes from remote executors are unavailable.
    pub fn set_feed_error(&self, why: &str) {
        self.update_feed_status(|feed| feed.failed = Some(why.to_owned()));
    }
}

#[cfg(feature = "nats")]
mod over_nats {
    use std::sync::Arc;
    use std::time::Duration;

    use trimtab_bus::{JetStream, ResultsCursor};
    use trimtab_events::internal::Message;
    use trimtab_events::internal::record::PublishedRecord;
    use trimtab_events::{Body, Event};
    use trimtab_target_api::Class;

    use super::Console;
    use trimtab_audit::entry_for_event;
    use trimtab_audit::internal::entry_for_record;
    use trimtab_runtime::journal::{Entry, Record};
    use trimtab_runtime::sign::Trusted;
    use trimtab_runtime::worker::Failure;

    const POLL_INTERVAL: Duration = Duration::from_millis(500);
    const RETRY_DELAY: Duration = Duration::from_secs(2);
    /// The maximum number of results per read.
    const BATCH_SIZE: u64 = 512;

    impl Console {
        /// Reads the feed forever. The position is kept here, so reading resumes from it after a NATS outage.
        pub async fn follow_outcomes(self: Arc<Self>, nats: Arc<JetStream>, trusted: Trusted) {
            let (mut place, trusted) = (ResultsCursor::default(), Arc::new(trusted));
            loop {
                let wait = match self.clone().read_batch(&nats, &mut place, &trusted).await {
                    Ok(true) => continue,
                    Ok(false) => POLL_INTERVAL,
                    Err(e) => {
                        let why = e.to_string();
                        if self.feed_status().is_none_or(|feed| feed.failed.as_ref() != Some(&why)) {
                            tracing::warn!(why, "the console cannot read outcomes from NATS; retrying");
                        }
                        self.set_feed_error(&why);
                        RETRY_DELAY
                    }
                };
                tokio::time::sleep(wait).await;
            }
        }

        /// Indexes the next batch and returns whether more results are waiting.
        async fn read_batch(
            self: Arc<Self>,
            nats: &JetStream,
            place: &mut ResultsCursor,
            trusted: &Arc<Trusted>,
        ) -> Result<bool, Failure> {
            let read = nats.results(place, BATCH_SIZE).await?;
            if read.anew {
                tracing::warn!("the results stream was recreated; unread results of the old stream are lost");
            }
            let (console, trusted) = (self.clone(), trusted.clone());
            let added = tokio::task::spawn_blocking(move || {
                read.events.iter().try_for_each(|event| console.index_event(event, &trusted))
            });
            added.await.map_err(|e| Failure::new(Class::Bug, e))??;
            *place = read.place;
            self.update_feed_status(|feed| {
                feed.missed += read.missed;
                feed.failed = None;
                if !read.more {
                    feed.until_ms = Some(self.parts.clock.now_ms());
                }
            });
            Ok(read.more)
        }

        /// Indexes an event if it concerns this target or a recovery, and has a trusted signature where one is
        /// required. Blocks.
        fn index_event(&self, event: &Event, trusted: &Trusted) -> Result<(), Failure> {
            let recovery = &*event.kind == "dev.trimtab.recovery.outcome.v1";
            let target = &self.parts.target;
            // The record of a protection or a confirmation can travel under any target of its process.
            let is_own = if recovery || event.kind == PublishedRecord::KIND && self.filter.is_some() {
                self.audit_index.claim_recoveries(target)
            } else {
                event.target == *target
            };
            if !is_own {
                return Ok(());
            }
            // Notices and scan reports are unsigned and affect no decision here.
            if (recovery || &*event.kind == "dev.trimtab.outcome.v1")
                && let Err(e) = trusted.check(event)
            {
                tracing::warn!(event = event.id, error = %e, "hiding an outcome that has no trusted signature");
                self.update_feed_status(|feed| feed.unsigned += 1);
                return Ok(());
            }
            let body = match event.message() {
                Ok(Message::V1(body)) => body,
                Ok(Message::Record(record)) if !matches!(*record, PublishedRecord::Action(_)) => {
                    let entry = entry_for_record(event, &record, trusted);
                    return entry.map_or(Ok(()), |entry| self.index_entry(entry, event.time.as_millisecond()));
                }
                _ => return Ok(()),
            };
            let Some((_, entry)) = entry_for_event(event, &body, String::new())? else { return Ok(()) };
            let at_ms = match &body {
                Body::Outcome(outcome) => outcome.ended_ms,
                Body::RecoveryOutcome(outcome) => outcome.ended_ms,
                Body::ScanReport(report) => report.ended_ms,
                Body::Notice(notice) => notice.at_ms,
                _ => event.time.as_millisecond(),
            };
            self.index_entry(entry, at_ms)
        }

        fn index_entry(&self, entry: Entry, at_ms: i64) -> Result<(), Failure> {
            let Entry { kind, id, subject, trace_id, body } = entry;
            self.audit_index.add_remote_record(&Record { seq: 0, at_ms, kind, id, subject, trace_id, body })
        }
    }
}
