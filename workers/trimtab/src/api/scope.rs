//! The part of a target to plan.

/// The part of a target that a plan covers. Names are those of the flags, and are checked when the plan is made.
#[derive(Debug, Clone)]
#[must_use]
pub struct Scope(pub(super) trimtab_events::Scope);

impl Scope {
    /// The whole target.
    pub fn all() -> Scope {
        Scope(Default::default())
    }

    /// One Pulsar tenant.
    pub fn tenant(name: &str) -> Scope {
        Scope(trimtab_events::Scope { tenant: Some(name.to_owned()), ..Default::default() })
    }

    /// One Pulsar namespace, as `tenant/namespace`.
    pub fn namespace(name: &str) -> Scope {
        Scope(trimtab_events::Scope { namespace: Some(name.to_owned()), ..Default::default() })
    }

    /// One topic or stream, such as `persistent://acme/orders/paid` or `jetstream://$G/ORDERS`.
    pub fn topic(name: &str) -> Scope {
        Scope(trimtab_events::Scope { topic: Some(name.to_owned()), ..Default::default() })
    }

    /// Covers only the resources that match this glob or another included one.
    pub fn include(mut self, glob: &str) -> Scope {
        self.0.include.push(glob.to_owned());
        self
    }

    /// Leaves out the resources that match this name or glob, and everything below them.
    pub fn exclude(mut self, glob: &str) -> Scope {
        self.0.exclude.push(glob.to_owned());
        self
    }
}
