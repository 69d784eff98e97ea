//! The kinds of protection and the actions in the matrix, and how an operator specifies each.

use super::nats::{CONSUME, PURGE};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Trim,
    NamespaceExpiry,
    RuleExpiry,
    DeleteOrphan,
    Consume,
    Delete,
    Purge,
}

impl Action {
    fn is_jetstream(self) -> bool {
        matches!(self, Action::Consume | Action::Delete | Action::Purge)
    }

    pub(crate) fn verdict(self) -> &'static str {
        match self {
            Action::Trim => "trim",
            Action::NamespaceExpiry | Action::RuleExpiry => "expire-then-trim",
            Action::DeleteOrphan => "delete-orphan",
            Action::Consume => "consume",
            Action::Delete => "delete-subscription",
            Action::Purge => "purge",
        }
    }

    /// The rule settings that make this action due.
    pub(crate) fn settings(self) -> String {
        match self {
            Action::Trim | Action::NamespaceExpiry | Action::DeleteOrphan => String::new(),
            Action::RuleExpiry => "ttl = \"1d\"\noverride = true\n".to_owned(),
            Action::Consume => CONSUME.to_owned(),
            Action::Delete => format!("{CONSUME}action = \"delete\"\n"),
            Action::Purge => PURGE.to_owned(),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Exact,
    NoScheme,
    Glob,
    Namespace,
    /// A Pulsar tenant or a NATS account.
    Tenant,
    Partitioned,
    Subscription,
    Ledger,
    ExpiredBesidePermanent,
    RuleAfterBroaderRule,
    RuleWithScheme,
    RuleRetention,
    RuleSize,
    Exclude,
    ExcludeWithScheme,
}

impl Kind {
    const ALL: [Kind; 15] = [
        Kind::Exact,
        Kind::NoScheme,
        Kind::Glob,
        Kind::Namespace,
        Kind::Tenant,
        Kind::Partitioned,
        Kind::Subscription,
        Kind::Ledger,
        Kind::ExpiredBesidePermanent,
        Kind::RuleAfterBroaderRule,
        Kind::RuleWithScheme,
        Kind::RuleRetention,
        Kind::RuleSize,
        Kind::Exclude,
        Kind::ExcludeWithScheme,
    ];

    fn applies_to(self, action: Action) -> bool {
        match self {
            Kind::Namespace | Kind::Partitioned | Kind::Ledger => !action.is_jetstream(),
            // These actions never remove a subscription's backlog.
            Kind::Subscription => !matches!(action, Action::Trim | Action::Purge | Action::DeleteOrphan),
            _ => true,
        }
    }
}

/// One protected topic or stream and an identical unprotected neighbour.
#[derive(Debug)]
pub(crate) struct Case {
    pub(crate) kind: Kind,
    pub(crate) action: Action,
    /// The name without its scheme.
    pub(crate) protected: String,
    /// Has `2` appended at the protected level, so that a match by string prefix fails the test.
    pub(crate) neighbour: String,
    /// A due ledger of the protected topic. Set during seeding.
    pub(crate) ledger: Option<i64>,
    /// The plan subjects of the protected resource. Set during seeding.
    pub(crate) subjects: Vec<String>,
}

/// Every combination that exists for these actions.
pub(crate) fn cases_for(actions: &[Action]) -> Vec<Case> {
    let pairs = actions.iter().flat_map(|action| Kind::ALL.map(|kind| (kind, *action)));
    pairs.filter(|(kind, action)| kind.applies_to(*action)).map(|(kind, action)| Case::new(kind, action)).collect()
}

impl Case {
    fn new(kind: Kind, action: Action) -> Case {
        let id = format!("{kind:?}-{action:?}");
        let (protected, neighbour) = match (action.is_jetstream(), kind) {
            (true, Kind::Tenant) => (format!("acme/{id}"), format!("acme2/{id}")),
            (true, _) => (format!("acme2/{id}-orders"), format!("acme2/{id}-orders2")),
            (false, Kind::Tenant) => (format!("{id}/shop/orders"), format!("{id}2/shop/orders")),
            (false, Kind::Namespace) => (format!("acme/{id}/orders"), format!("acme/{id}2/orders")),
            (false, _) => (format!("acme/{action:?}/{kind:?}-orders"), format!("acme/{action:?}/{kind:?}-orders2")),
        };
        Case { kind, action, protected, neighbour, ledger: None, subjects: Vec::new() }
    }

    fn add_scheme(&self, name: &str) -> String {
        format!("{}://{name}", if self.action.is_jetstream() { "jetstream" } else { "persistent" })
    }

    /// The name to protect permanently with `trimtab protect`.
    pub(crate) fn stored_protection(&self) -> Option<String> {
        let full = self.add_scheme(&self.protected);
        Some(match self.kind {
            Kind::Exact | Kind::Partitioned | Kind::ExpiredBesidePermanent => full,
            Kind::NoScheme => self.protected.clone(),
            Kind::Glob => full.replace("orders", "o*s"),
            Kind::Namespace => full.rsplit_once('/').unwrap().0.to_owned(),
            Kind::Tenant => self.add_scheme(self.protected.split_once('/').unwrap().0),
            Kind::Subscription => format!("{full}?subscription=billing"),
            Kind::Ledger => format!("ledger/{}", self.ledger.unwrap()),
            _ => return None,
        })
    }

    /// Names with an expired protection: one below the permanent protection, and the neighbour.
    pub(crate) fn expired_protections(&self) -> Vec<String> {
        let narrower = match (self.kind, self.action) {
            (Kind::ExpiredBesidePermanent, Action::Trim | Action::DeleteOrphan) => {
                format!("ledger/{}", self.ledger.unwrap())
            }
            (Kind::ExpiredBesidePermanent, _) => format!("{}?subscription=billing", self.add_scheme(&self.protected)),
            _ => return Vec::new(),
        };
        vec![narrower, self.add_scheme(&self.neighbour)]
    }

    pub(crate) fn exclusion(&self) -> Option<String> {
        match self.kind {
            Kind::Exclude => Some(self.protected.clone()),
            Kind::ExcludeWithScheme => Some(self.add_scheme(&self.protected)),
            _ => None,
        }
    }

    /// The rule that makes the action due on both resources.
    pub(crate) fn deleting_rule(&self) -> String {
        format!("[[rules]]\nmatch = [{:?}, {:?}]\n{}", self.protected, self.neighbour, self.action.settings())
    }

    /// The deleting rule together with the protecting rule, if this kind has one.
    pub(crate) fn all_rules(&self) -> String {
        let (deleting, settings) = (self.deleting_rule(), self.action.settings());
        let hold = |name: &str| format!("[[rules]]\nmatch = [{name:?}]\nprotect = {{ by = \"legal\" }}\n");
        let keep = |limit: &str| format!("[[rules]]\nmatch = [{:?}]\n{settings}{limit}\n", self.protected);
        match self.kind {
            Kind::RuleAfterBroaderRule => deleting + &hold(&self.protected),
            Kind::RuleWithScheme => hold(&self.add_scheme(&self.protected)) + &deleting,
            Kind::RuleRetention => keep("retention = \"365d\"") + &deleting,
            Kind::RuleSize => keep("size = \"1GiB\"") + &deleting,
            _ => deleting,
        }
    }

    /// Whether the plan must list the subjects as `keep` with the reason code `protected`.
    pub(crate) fn is_listed_as_protected(&self) -> bool {
        match self.kind {
            Kind::RuleRetention | Kind::RuleSize | Kind::Exclude | Kind::ExcludeWithScheme => false,
            // The subscription only limits how far a rule's TTL reaches; the topic is not protected itself.
            Kind::Subscription => self.action != Action::RuleExpiry,
            _ => true,
        }
    }
}
