//! Errors in the nodes of a snapshot.

use crate::stores::MigrationError;
use trimtab_target_api::{TargetError, Undecodable};

/// Why a read ends at a node. The reader adds the file and the line.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NodeError {
    #[error(transparent)]
    Undecodable(#[from] Undecodable),
    #[error("node {0} is out of scan order")]
    OutOfOrder(String),
    #[error("the cursor {0} does not follow its topic")]
    StrayCursor(String),
    #[error(transparent)]
    Migration(#[from] MigrationError),
    #[error(transparent)]
    Survey(#[from] TargetError),
}

pub(crate) type NodeResult<T = ()> = Result<T, NodeError>;
