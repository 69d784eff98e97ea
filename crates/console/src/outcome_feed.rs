//! What is said over NATS by executors, scanners and recoveries elsewhere: their own records may be on other machines. It is read beside the
//! audit, from which nothing is taken, and of outcomes only those are believed that a trusted key signed.

use std::sync::PoisonError;

use schemars::JsonSchema;
use serde::Serialize;

use super::Console;

/// How the console hears of what executors elsewhere do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "HearingView")]
pub(super) struct Hearing {
    /// When all that they had said was read, milliseconds since 1970.
    pub(super) until_ms: Option<i64>,
    /// Why nothing is heard now, if so.
    pub(super) failed: Option<String>,
    /// Outcomes that no trusted executor signed: they are not shown.
    pub(super) unsigned: u64,
    /// Results that were gone before they were read: the list of acts lacks them.
    pub(super) missed: u64,
}

impl Console {
    /// How it hears; none where it does not listen.
    pub(super) fn hearing(&self) -> Option<Hearing> {
        self.hearing.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn hears(&self, change: impl FnOnce(&mut Hearing)) {
        change(self.hearing.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert_default());
    }

    /// Says on the pages why nothing is heard of others.
    pub fn is_deaf(&self, why: &str) {
        self.hears(|hearing| hearing.failed = Some(why.to_owned()));
    }
}

#[cfg(feature = "nats")]
mod over_nats {
    use std::sync::Arc;
    use std::time::Duration;

    use trimtab_bus::{JetStream, Place};
    use trimtab_events::Event;
    use trimtab_target_api::Class;

    use super::Console;
    use trimtab_audit::recorded;
    use trimtab_runtime::journal::{Entry, Record};
    use trimtab_runtime::sign::Trusted;
    use trimtab_runtime::worker::Failure;

    /// How often it is asked what is new.
    const EVERY: Duration = Duration::from_millis(500);
    /// And when that failed.
    const AGAIN: Duration = Duration::from_secs(2);
    /// Results that are read between two looks at how many there are.
    const AT_ONCE: u64 = 512;

    impl Console {
        /// Listens for ever. Where it is it knows by itself: servers that were away are read on from there.
        pub async fn hear(self: Arc<Self>, nats: Arc<JetStream>, trusted: Trusted) {
            let (mut place, trusted) = (Place::default(), Arc::new(trusted));
            loop {
                let wait = match self.clone().hear_more(&nats, &mut place, &trusted).await {
                    Ok(true) => continue,
                    Ok(false) => EVERY,
                    Err(e) => {
                        let why = e.to_string();
                        if self.hearing().is_none_or(|hearing| hearing.failed.as_ref() != Some(&why)) {
                            tracing::warn!(why, "the console does not hear of outcomes; trying again");
                        }
                        self.is_deaf(&why);
                        AGAIN
                    }
                };
                tokio::time::sleep(wait).await;
            }
        }

        /// Whether there is more.
        async fn hear_more(
            self: Arc<Self>,
            nats: &JetStream,
            place: &mut Place,
            trusted: &Arc<Trusted>,
        ) -> Result<bool, Failure> {
            let read = nats.results(place, AT_ONCE).await?;
            if read.anew {
                tracing::warn!(
                    "the stream of results is another one than before; what the old one held and was not read is lost"
                );
            }
            let (console, trusted) = (self.clone(), trusted.clone());
            let added = tokio::task::spawn_blocking(move || {
                read.events.iter().try_for_each(|event| console.heard(event, &trusted))
            });
            added.await.map_err(|e| Failure::new(Class::Bug, e))??;
            *place = read.place;
            self.hears(|hearing| {
                hearing.missed += read.missed;
                hearing.failed = None;
                if !read.more {
                    hearing.until_ms = Some(self.parts.clock.now_ms());
                }
            });
            Ok(read.more)
        }

        /// Adds an event to what is shown, if it is about this target or about log dirs, and signed where it has to be. Blocks.
        fn heard(&self, event: &Event, trusted: &Trusted) -> Result<(), Failure> {
            let recovery = &*event.kind == "dev.trimtab.recovery.outcome.v1";
            if event.target != self.parts.target && !recovery {
                return Ok(());
            }
            // Announcements and reports of scans are not signed, and change nothing that is decided here.
            if (recovery || &*event.kind == "dev.trimtab.outcome.v1")
                && let Err(e) = trusted.check(event)
            {
                tracing::warn!(event = event.id, error = %e, "an outcome is not shown");
                self.hears(|hearing| hearing.unsigned += 1);
                return Ok(());
            }
            let Ok(body) = event.body() else { return Ok(()) };
            let Some((_, entry)) = recorded(event, &body, String::new())? else { return Ok(()) };
            let at_ms = entry.body["ended_ms"].as_i64().or(entry.body["at_ms"].as_i64());
            let at_ms = at_ms.unwrap_or(event.time.as_millisecond());
            let Entry { kind, id, subject, trace_id, body } = entry;
            self.records.add_heard(&Record { seq: 0, at_ms, kind, id, subject, trace_id, body })
        }
    }
}
