//! Describes resources and amounts in the terms of the target system.

use trimtab_events::internal::count;
use trimtab_runtime::internal::systems::{PULSAR, Profile, Storage};
use trimtab_runtime::values::show_bytes;

/// The vocabulary of one system. The default is Pulsar's.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Terms(&'static Profile);

impl Terms {
    pub(crate) fn of(system: &'static Profile) -> Terms {
        Terms(system)
    }

    pub(crate) fn system(self) -> &'static Profile {
        self.0
    }

    /// The terms for one resource. Targets can share an audit log, so a name's scheme takes precedence.
    pub(crate) fn for_resource(self, subject: &str) -> Terms {
        Profile::of_subject(subject).map_or(self, Terms)
    }

    /// Whether a resource name can belong to this system.
    pub(crate) fn accepts_name(self, subject: &str) -> bool {
        self.0.accepts_name(subject)
    }

    /// The heading for what a plan groups its items by. A ledger is grouped by the namespace of its topic.
    pub(crate) fn group(self) -> &'static str {
        self.0.group
    }

    /// The plural noun for what a scan counts. A BookKeeper scan counts the topics that may reference ledgers.
    pub(crate) fn resources(self) -> String {
        format!("{}s", self.0.log)
    }

    pub(crate) fn count_resources(self, n: u64) -> String {
        count(n, self.0.log)
    }

    pub(crate) fn subscriber(self) -> &'static str {
        self.0.subscriber
    }

    pub(crate) fn count_stale(self, n: u64) -> String {
        count(n, &format!("stale {}", self.subscriber()))
    }

    /// The singular noun for what retains unacknowledged data.
    pub(crate) fn holder(self) -> &'static str {
        if self.0.storage == Storage::Ledgers { "cursor" } else { self.subscriber() }
    }

    /// The noun for the `kind` of a plan item.
    pub(crate) fn kind(self, kind: &str) -> &str {
        match kind {
            "log" | "topic" => self.0.log,
            "subscriber" => self.subscriber(),
            _ => kind,
        }
    }

    /// What a subscriber's backlog is counted in. A Pulsar entry can be a batch.
    pub(crate) fn count_messages(self, n: impl std::fmt::Display) -> String {
        let n = n.to_string();
        let noun = match (self.0.storage, n == "1") {
            (Storage::Ledgers, true) => "message or batch",
            (Storage::Ledgers, false) => "messages or batches",
            (_, true) => "message",
            (_, false) => "messages",
        };
        format!("{n} {noun}")
    }

    /// An example of a name that can be protected.
    pub(crate) fn example_name(self) -> String {
        self.0.naming.map_or(self.0.log.to_owned(), |naming| naming.scheme().to_owned() + &naming.levels().join("/"))
    }

    pub(crate) fn has_tiered_storage(self) -> bool {
        self.0 == PULSAR
    }

    pub(crate) fn has_ledgers(self) -> bool {
        self.0.has_ledgers()
    }

    pub(crate) fn has_sizes(self) -> bool {
        self.0.has_sizes()
    }

    pub(crate) fn size(self, bytes: i64) -> String {
        if self.has_sizes() { show_bytes(bytes) } else { "unknown size".to_owned() }
    }

    /// A size with its number of ledgers, where there are any.
    pub(crate) fn amount(self, ledgers: u64, bytes: i64) -> String {
        let counted = count(ledgers, "ledger");
        if !self.has_sizes() {
            format!("{counted} of unknown size")
        } else if self.has_ledgers() && ledgers > 0 {
            format!("{} in {counted}", show_bytes(bytes))
        } else {
            show_bytes(bytes)
        }
    }
}

#[cfg(test)]
mod tests {
    use trimtab_runtime::internal::systems::{BOOKKEEPER, HEDWIG, JETSTREAM, PULSAR};

    use super::*;

    #[test]
    fn hedwig_sizes_are_unknown() {
        let hedwig = Terms::of(HEDWIG);
        assert_eq!(hedwig.size(0), "unknown size");
        assert_eq!(hedwig.amount(1, 0), "1 ledger of unknown size");
        assert_eq!(Terms::default().for_resource("hedwig://region/topic").size(0), "unknown size");
        assert_eq!(hedwig.for_resource("persistent://a/b/c").size(0), "0 B");
    }

    #[test]
    fn each_system_uses_its_own_nouns() {
        let systems = [PULSAR, HEDWIG, BOOKKEEPER, JETSTREAM].map(Terms::of);
        assert_eq!(systems.map(|terms| terms.count_resources(2)), ["2 topics", "2 topics", "2 topics", "2 streams"]);
        let [pulsar, _, _, jetstream] = systems;
        assert_eq!(pulsar.amount(2, 2048), "2.0 KiB in 2 ledgers");
        assert_eq!(jetstream.amount(0, 2048), "2.0 KiB");
        assert_eq!(jetstream.count_stale(1), "1 stale consumer");
        assert_eq!(["log", "subscriber"].map(|kind| jetstream.kind(kind)), ["stream", "consumer"]);
    }
}
