//! The protection lookup. Any unexpired protection applies, whatever its source or position.

use trimtab_events::names::Pattern;
use trimtab_events::{
    LedgerCandidate, Log, OrphanCandidate, Protection, Reason, SubscriberCandidate, Verdict, ledger_subject,
};

use crate::config::{Action, Protect, Rule};
use crate::policy::Policy;
use crate::rules::exclude::reason;
use crate::stored_protections::is_active;

/// The reason code of everything that a protection keeps.
pub const PROTECTED: &str = "protected";

/// The reason of a decision or plan item, if a protection keeps it.
pub fn protection_of(verdict: Verdict, reasons: &[Reason]) -> Option<&Reason> {
    reasons.first().filter(|reason| verdict == Verdict::Keep && reason.rule == PROTECTED)
}

enum Source<'a> {
    List,
    Exclusion,
    Rule(&'a Rule, &'a Protect),
    Store(&'a Protection),
}

/// A protection from any source.
pub(crate) struct Hold<'a> {
    pub(crate) pattern: &'a Pattern,
    source: Source<'a>,
}

impl Hold<'_> {
    pub(crate) fn until_ms(&self) -> Option<i64> {
        match self.source {
            Source::List | Source::Exclusion => None,
            Source::Rule(_, protect) => protect.until_ms,
            Source::Store(protection) => protection.until_ms,
        }
    }

    fn reason(&self) -> Reason {
        let text = self.pattern.text();
        let message = match self.source {
            Source::List => format!("matches {text:?} in the protect list"),
            Source::Exclusion => format!("excluded by {text:?}"),
            Source::Rule(rule, protect) => format!("{} protects this resource with {}", protect.by, rule.label()),
            Source::Store(protection) => format!("{} protects {text:?}", protection.by.escape_debug()),
        };
        reason(PROTECTED, message)
    }
}

/// The unexpired protections of one topic and its subscriptions.
pub(crate) struct Holds<'a>(pub(crate) Vec<Hold<'a>>);

impl Holds<'_> {
    /// Why a subscription, or the topic itself for `None`, is protected.
    pub(crate) fn reason(&self, subscription: Option<&str>) -> Option<Reason> {
        self.0.iter().find(|hold| hold.pattern.covers_subscription(subscription)).map(Hold::reason)
    }
}

pub(crate) fn ledgers_of_topic(topic: &LedgerCandidate) -> impl Iterator<Item = i64> {
    topic.ledgers.present().into_iter().flatten().map(|info| info.id)
}

impl Policy {
    fn lookup(&self, target: &str, subject: &str) -> Vec<Hold<'_>> {
        let mut holds = Vec::new();
        for (pattern, ()) in self.protect.matching(subject, &self.aliases) {
            holds.push(Hold { pattern, source: Source::List });
        }
        for (pattern, protection) in self.stored.0.matching(subject, &self.aliases) {
            holds.push(Hold { pattern, source: Source::Store(protection) });
        }
        for (pattern, at) in self.rule_holds.matching(subject, &self.aliases) {
            let rule = &self.rules[*at].rule;
            let protect = rule.protect.as_ref().filter(|_| rule.is_for(target));
            holds.extend(protect.map(|protect| Hold { pattern, source: Source::Rule(rule, protect) }));
        }
        for (pattern, ()) in self.exclusions.matching(subject, &self.aliases) {
            holds.push(Hold { pattern, source: Source::Exclusion });
        }
        holds
    }

    pub(crate) fn names_ledgers(&self) -> bool {
        self.stored.0.names_ledgers()
            || self.rule_patterns.names_ledgers()
            || self.protect.names_ledgers()
            || self.exclusions.names_ledgers()
    }

    /// A protected ledger protects the topic that lists it, because the broker chooses which ledgers a trim removes.
    fn holds(&self, target: &str, subject: &str, ledgers: impl IntoIterator<Item = i64>, now_ms: i64) -> Holds<'_> {
        let mut holds = self.lookup(target, subject);
        if self.names_ledgers() {
            let of_ledgers = ledgers.into_iter().flat_map(|id| self.lookup(target, &ledger_subject(id)));
            holds.extend(of_ledgers.filter(|hold| hold.pattern.names_ledgers()));
        }
        holds.retain(|hold| is_active(hold.until_ms(), now_ms));
        Holds(holds)
    }

    pub(crate) fn topic_holds(&self, target: &str, topic: &LedgerCandidate, now_ms: i64) -> Holds<'_> {
        self.holds(target, &topic.subject, ledgers_of_topic(topic), now_ms)
    }

    pub(crate) fn log_holds(&self, target: &str, log: &SubscriberCandidate, now_ms: i64) -> Holds<'_> {
        match &log.log {
            Log::Pulsar(topic) => self.topic_holds(target, topic, now_ms),
            Log::Hedwig(topic) => {
                let ledgers = topic.ranges.present().into_iter().flatten().map(|range| range.ledger);
                self.holds(target, &log.subject, ledgers, now_ms)
            }
            Log::JetStream(_) => self.holds(target, &log.subject, [], now_ms),
        }
    }

    /// Why a resource, or one of its subscriptions, is protected at this time.
    pub fn protection(&self, target: &str, subject: &str, subscription: Option<&str>, now_ms: i64) -> Option<Reason> {
        self.holds(target, subject, [], now_ms).reason(subscription)
    }

    /// Why an unreferenced ledger is protected: by its ID, its topic or its subscription.
    pub(crate) fn orphan_protection(&self, target: &str, ledger: &OrphanCandidate, now_ms: i64) -> Option<Reason> {
        self.protection(target, &ledger.subject, None, now_ms).or_else(|| {
            let owner = ledger.owner()?;
            let holds = self.holds(target, &owner.topic, [], now_ms);
            // Ledger metadata may hold the cursor name form-encoded, where + is a space.
            let decoded = owner.cursor.as_ref().map(|name| name.replace('+', " "));
            holds.reason(owner.cursor.as_deref()).or_else(|| holds.reason(decoded.as_deref()))
        })
    }

    /// Whether a protection names single subscriptions of this topic.
    pub fn protects_subscriptions(&self, target: &str, subject: &str) -> bool {
        self.lookup(target, subject).iter().any(|hold| hold.pattern.subscription().is_some())
    }

    /// Why a whole topic is kept: by a protection or by `action = "keep"`.
    pub(crate) fn protected(&self, target: &str, topic: &LedgerCandidate, now_ms: i64) -> Option<Reason> {
        let protection = self.topic_holds(target, topic, now_ms).reason(None);
        protection.or_else(|| kept_by(self.topic_rule(target, topic, None).as_deref()))
    }
}

/// The reason for a rule with `action = "keep"`.
pub(crate) fn kept_by(rule: Option<&Rule>) -> Option<Reason> {
    let rule = rule.filter(|rule| rule.action == Action::Keep)?;
    Some(reason("rule", format!("{} sets action = \"keep\"", rule.label())))
}
