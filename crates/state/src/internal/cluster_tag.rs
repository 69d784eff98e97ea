//! Binds data outside the store to a cluster, by the same addresses and fingerprints as protections.

use serde::{Deserialize, Serialize};
use trimtab_target_api::{Inventory, TargetError};

use super::record::{Binding, Cluster};
use crate::activity::Activity;

/// Names the cluster that some data belongs to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterTag {
    /// The cluster's latest target name.
    target: String,
    binding: Binding,
}

/// The cluster that a [`ClusterTag`] names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Owner {
    /// The target's own cluster.
    This,
    /// That of another configured target.
    Other,
    /// No configured cluster. It may be this one under an earlier name and address.
    Unknown,
}

/// The cluster behind a target.
#[derive(Clone)]
pub struct TargetCluster {
    activity: Activity,
    cluster: Cluster,
}

impl TargetCluster {
    /// Has no addresses unless `activity` is guarded.
    pub fn of(activity: &Activity) -> TargetCluster {
        let cluster = activity.guard().map(|guard| guard.cluster()).unwrap_or_default();
        TargetCluster { activity: activity.clone(), cluster }
    }

    /// Replaces the fingerprint with a newer one.
    pub fn set_fingerprint(&mut self, fingerprint: &[String]) {
        self.cluster.fingerprint = fingerprint.to_vec();
    }

    /// Records this cluster in `tag`.
    pub fn bind(&self, tag: &mut ClusterTag) {
        self.activity.target().clone_into(&mut tag.target);
        tag.binding.add(&self.cluster);
    }

    /// Sends no request.
    pub fn owner_of(&self, ClusterTag { target, binding }: &ClusterTag) -> Owner {
        if binding.has(&self.cluster) || (binding.clusters.is_empty() && target == self.activity.target()) {
            return Owner::This;
        }
        let Some(guard) = self.activity.guard() else { return Owner::Unknown };
        let configured = guard.shared.configured.lock();
        // Of a target that this process does not serve, only the name is known.
        let is_owner = |name: &String| configured.get(name).map_or(name == target, |cluster| binding.has(cluster));
        let mut others = guard.target.others.iter().filter(|name| *name != self.activity.target());
        if others.any(is_owner) { Owner::Other } else { Owner::Unknown }
    }
}

impl ClusterTag {
    /// Asks a cluster whether a recorded fingerprint is its own.
    pub async fn is_recognised_by(&self, inventory: &dyn Inventory) -> Result<bool, TargetError> {
        let tokens: Vec<String> = self.binding.clusters.iter().flat_map(|one| one.fingerprint.clone()).collect();
        Ok(!tokens.is_empty() && inventory.has_fingerprint(&tokens).await?)
    }
}
