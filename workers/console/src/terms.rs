//! Describes resources and amounts in the terms of the target system.

use trimtab_runtime::config::System;
use trimtab_runtime::values::show_bytes;

/// Formats a number with its singular or plural noun.
pub(crate) fn count(n: u64, one: &str, many: &str) -> String {
    format!("{n} {}", if n == 1 { one } else { many })
}

/// The vocabulary of one system. The default is Pulsar's.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Terms(System);

impl Terms {
    pub(crate) fn of(system: System) -> Terms {
        Terms(system)
    }

    /// The terms for one resource. Targets can share an audit log, so a name's scheme takes precedence.
    pub(crate) fn for_resource(self, subject: &str) -> Terms {
        System::of_subject(subject).map_or(self, Terms)
    }

    /// Whether a resource name can belong to this system.
    pub(crate) fn accepts_name(self, subject: &str) -> bool {
        self.0.accepts_name(subject)
    }

    /// The heading for what a plan groups its items by. A ledger is grouped by the namespace of its topic.
    pub(crate) fn group(self) -> &'static str {
        match self.0 {
            System::Pulsar | System::Bookkeeper => "Namespace",
            System::Hedwig => "Region",
            System::JetStream => "Account/stream",
        }
    }

    fn resource_nouns(self) -> (&'static str, &'static str) {
        if self.0 == System::JetStream { ("stream", "streams") } else { ("topic", "topics") }
    }

    /// The plural noun for what a scan counts. A BookKeeper scan counts the topics that may reference ledgers.
    pub(crate) fn resources(self) -> &'static str {
        self.resource_nouns().1
    }

    pub(crate) fn count_resources(self, n: u64) -> String {
        let (one, many) = self.resource_nouns();
        count(n, one, many)
    }

    pub(crate) fn subscriber(self) -> &'static str {
        if self.0 == System::JetStream { "consumer" } else { "subscriber" }
    }

    pub(crate) fn count_stale(self, n: u64) -> String {
        let one = format!("stale {}", self.subscriber());
        count(n, &one, &format!("{one}s"))
    }

    /// The singular noun for what retains unacknowledged data.
    pub(crate) fn holder(self) -> &'static str {
        if self.0 == System::Pulsar { "cursor" } else { self.subscriber() }
    }

    /// The noun for the `kind` of a plan item.
    pub(crate) fn kind(self, kind: &str) -> &str {
        match (self.0, kind) {
            (System::JetStream, "log" | "topic") => "stream",
            (_, "log") => "topic",
            (_, "subscriber") => self.subscriber(),
            _ => kind,
        }
    }

    /// What a subscriber's backlog is counted in. A Pulsar entry can be a batch.
    pub(crate) fn count_messages(self, n: impl std::fmt::Display) -> String {
        let n = n.to_string();
        let noun = match (self.0, n == "1") {
            (System::Pulsar, true) => "message or batch",
            (System::Pulsar, false) => "messages or batches",
            (_, true) => "message",
            (_, false) => "messages",
        };
        format!("{n} {noun}")
    }

    /// An example of a name that can be protected.
    pub(crate) fn example_name(self) -> &'static str {
        match self.0 {
            System::Pulsar | System::Bookkeeper => "persistent://tenant/namespace/topic",
            System::Hedwig => "hedwig://region/topic",
            System::JetStream => "jetstream://account/stream",
        }
    }

    pub(crate) fn has_ledgers(self) -> bool {
        self.0 != System::JetStream
    }

    /// Hedwig's metadata has no sizes; its byte counts are always 0.
    pub(crate) fn has_sizes(self) -> bool {
        self.0 != System::Hedwig
    }

    pub(crate) fn size(self, bytes: i64) -> String {
        if self.has_sizes() { show_bytes(bytes) } else { "unknown size".to_owned() }
    }

    /// A size with its number of ledgers, where there are any.
    pub(crate) fn amount(self, ledgers: u64, bytes: i64) -> String {
        let counted = count(ledgers, "ledger", "ledgers");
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
    use super::*;

    #[test]
    fn hedwig_sizes_are_unknown() {
        let hedwig = Terms::of(System::Hedwig);
        assert_eq!(hedwig.size(0), "unknown size");
        assert_eq!(hedwig.amount(1, 0), "1 ledger of unknown size");
        assert_eq!(Terms::default().for_resource("hedwig://region/topic").size(0), "unknown size");
        assert_eq!(hedwig.for_resource("persistent://a/b/c").size(0), "0 B");
    }

    #[test]
    fn each_system_uses_its_own_nouns() {
        let systems = [System::Pulsar, System::Hedwig, System::Bookkeeper, System::JetStream].map(Terms::of);
        assert_eq!(systems.map(|terms| terms.count_resources(2)), ["2 topics", "2 topics", "2 topics", "2 streams"]);
        let [pulsar, _, _, jetstream] = systems;
        assert_eq!(pulsar.amount(2, 2048), "2.0 KiB in 2 ledgers");
        assert_eq!(jetstream.amount(0, 2048), "2.0 KiB");
        assert_eq!(jetstream.count_stale(1), "1 stale consumer");
        assert_eq!(["log", "subscriber"].map(|kind| jetstream.kind(kind)), ["stream", "consumer"]);
    }
}
