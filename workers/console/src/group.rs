//! Serves the consoles of several targets with one login and one audit index.
//!
//! Each target has a complete [`Console`] below `/targets/NAME`. The URL alone selects the target, so a form in one
//! browser tab cannot act on the target of another.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use axum::Router;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use trimtab_runtime::clock::Clock;
use trimtab_runtime::internal::systems::Profile;
use trimtab_runtime::worker::Failure;
use trimtab_target_api::Class;

use crate::access::Access;
use crate::audit_index::{AuditIndex, TargetFilter};
use crate::exclusion_store::ExclusionStore;
use crate::plan_store::PlanStore;
use crate::planner::PlanOrigin;
use crate::site::Site;
use crate::{Console, ConsoleParts, GroupTarget};

/// A target of a [`ConsoleGroup`]. The fields are those of [`GroupTarget`].
#[derive(Clone)]
#[allow(missing_docs, reason = "see above")]
pub struct MemberTarget {
    pub name: String,
    pub system: &'static Profile,
    pub cluster: String,
}

/// The settings of a [`ConsoleGroup`].
pub struct GroupParts {
    /// The targets, in the order in which pages list them.
    pub targets: Vec<GroupTarget>,
    /// The directory for the audit index, and for a directory of plans for each target.
    pub folder: PathBuf,
    /// The directory of the audit log.
    pub audit: PathBuf,
    /// Authentication and roles.
    pub access: Access,
    /// The clock.
    pub clock: Clock,
    /// Cancels the background tasks.
    pub stop: CancellationToken,
}

/// The consoles of several targets. A target is unknown until it [joins](ConsoleGroup::join).
pub struct ConsoleGroup {
    pub(crate) members: Vec<Arc<Member>>,
    pub(crate) site: Arc<Site>,
    directory: PathBuf,
    audit_index: Arc<AuditIndex>,
}

pub(crate) struct Member {
    pub(crate) target: MemberTarget,
    pub(crate) site: Arc<Site>,
    /// The target's console, or why it has none.
    pub(crate) joined: Mutex<Result<Arc<Joined>, Failure>>,
}

pub(crate) struct Joined {
    pub(crate) console: Arc<Console>,
    /// Built for the first request.
    pub(crate) routes: OnceLock<Router>,
}

impl ConsoleGroup {
    /// Starts to index the audit log.
    ///
    /// # Errors
    /// When a name is invalid or repeated, or the directory cannot be used.
    pub fn start(parts: GroupParts) -> Result<Arc<ConsoleGroup>, Failure> {
        ConsoleGroup::start_with(parts.targets.iter().cloned().map(Into::into).collect(), parts)
    }

    pub(crate) fn start_with(targets: Vec<MemberTarget>, parts: GroupParts) -> Result<Arc<ConsoleGroup>, Failure> {
        let GroupParts { folder: directory, audit, access, clock, stop, .. } = parts;
        let names: Vec<String> = targets.iter().map(|target| target.name.clone()).collect();
        for (index, name) in names.iter().enumerate() {
            let is_valid = !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
            if !is_valid || names[..index].contains(name) {
                let why =
                    format!("the console cannot serve target {name:?}; use unique names of letters, digits and -");
                return Err(Failure::new(Class::Invalid, why));
            }
        }
        let member = |target: MemberTarget| {
            let site = Site::new(access.clone(), Some(&target.name), names.clone());
            let joined = Mutex::new(Err(Failure::new(Class::Transient, "the first connection attempt is in progress")));
            Arc::new(Member { target, site, joined })
        };
        let members = targets.into_iter().map(member).collect();
        let audit_index = AuditIndex::start(&directory, audit, clock, &stop)?;
        Ok(Arc::new(ConsoleGroup { members, site: Site::new(access, None, names), directory, audit_index }))
    }

    /// The access control of all targets.
    pub fn access(&self) -> Access {
        self.site.access.clone()
    }

    fn member(&self, target: &str) -> Option<&Arc<Member>> {
        self.members.iter().find(|member| member.target.name == target)
    }

    /// Starts the console of a connected target. The group's `folder`, `audit` and `access` replace those of `parts`.
    ///
    /// # Errors
    /// When the target is not in the group, or its directory cannot be used.
    pub fn join(&self, parts: ConsoleParts) -> Result<Arc<Console>, Failure> {
        self.join_with(parts, None)
    }

    pub(crate) fn join_with(
        &self,
        parts: ConsoleParts,
        origin: Option<Arc<dyn PlanOrigin>>,
    ) -> Result<Arc<Console>, Failure> {
        let member = self
            .member(&parts.target)
            .ok_or_else(|| Failure::new(Class::Invalid, format!("the console has no target {:?}", parts.target)))?;
        let MemberTarget { name, system, cluster } = member.target.clone();
        let exclusions = ExclusionStore::new(&self.directory, system, &parts.activity);
        let plans = PlanStore::open(&self.directory.join("targets").join(&name), exclusions)?;
        let filter = Some(TargetFilter { target: name, cluster });
        let console =
            Console::start_with(system, parts, member.site.clone(), self.audit_index.clone(), filter, plans, origin)?;
        *member.joined.lock() = Ok(Arc::new(Joined { console: console.clone(), routes: OnceLock::new() }));
        Ok(console)
    }

    /// Shows `target` as unknown, with this cause, until it joins.
    pub fn set_unavailable(&self, target: &str, cause: &str) {
        if let Some(member) = self.member(target) {
            *member.joined.lock() = Err(Failure::new(Class::Transient, cause));
        }
    }
}
