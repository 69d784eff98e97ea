//! The reasons why the stored protections cannot be trusted.

use std::path::PathBuf;

use trimtab_runtime::worker::Failure;
use trimtab_target_api::Class;

use super::SavedProtection;

/// Why no action may run.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Blocked {
    /// The store is not the one that a state directory remembers.
    #[error(
        "{store} {loss}; check that it is the right store, then restore the protections with `trimtab protect \
         --import {} --by NAME`, or continue without them with `trimtab protect --accept --by NAME`; give \
         either command the --config, --nats or --state-dir of that store",
        .memory.display()
    )]
    Store {
        /// The store's location.
        store: String,
        /// The file that remembers the protections.
        memory: PathBuf,
        /// How the store differs from it.
        loss: Loss,
    },
    /// An executor has found that the store is not the one that it remembers.
    #[error(
        "an executor has reported that {store} may have lost protections; restore them with `trimtab protect --import \
         FILE --by NAME`, from an export or from that executor's protections-*.json, or continue without them with \
         `trimtab protect --accept --by NAME`; give either command the --config or --nats of that store"
    )]
    Reported {
        /// The store's location.
        store: String,
    },
    /// A protection may be meant for this cluster under an earlier name.
    #[error(
        "the protection of {subject:?} belongs to target {target}, which matches no configured cluster; if that \
         target was renamed, protect its resources under the new name (see `trimtab protect --list`); then, or if it \
         is another cluster, run `trimtab protect --accept --by NAME` with this configuration"
    )]
    UnknownTarget {
        /// The name under which the protection is stored.
        target: String,
        /// What it protects.
        subject: String,
    },
    /// The store or the memory cannot be read.
    #[error("cannot read the protections: {0}")]
    Unreadable(Failure),
}

impl From<Failure> for Blocked {
    fn from(cause: Failure) -> Blocked {
        Blocked::Unreadable(cause)
    }
}

impl From<Blocked> for Failure {
    fn from(blocked: Blocked) -> Failure {
        match blocked {
            Blocked::Unreadable(cause) => cause,
            _ => Failure::new(Class::Transient, format!("no action runs: {blocked}")),
        }
    }
}

/// How a store differs from an earlier copy.
#[derive(Debug, Clone)]
pub struct Loss {
    pub(super) is_same_store: bool,
    /// The unexpired protections that are absent or end earlier.
    pub(super) missing: Vec<SavedProtection>,
}

impl std::fmt::Display for Loss {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if self.is_same_store {
            "is older than when it was last read"
        } else {
            "is a new or different store"
        })?;
        match self.missing.as_slice() {
            [] => f.write_str(", and may lack protections"),
            [only] => write!(f, ", and lacks the protection of {:?}", only.subject),
            [first, rest @ ..] => {
                write!(f, ", and lacks the protections of {:?} and {} more", first.subject, rest.len())
            }
        }
    }
}
