//! Gives scanners and planners, whose released constructors take only a store, the protections that a guard selects.

use std::sync::Arc;

use tokio::sync::Mutex;
use tracing::warn;
use trimtab_bus::{BusError, Document};
use trimtab_runtime::worker::Failure;
use trimtab_target_api::Class;

use super::guard::Guard;
use crate::documents::bug;

pub(super) struct ScanProtections {
    pub(super) guard: Arc<Guard>,
    pub(super) loads_topics: bool,
    /// Read for the latest first page. Locked during that read, so that no listing continues in an older one.
    pub(super) listing: Mutex<Option<Vec<Document>>>,
}

impl ScanProtections {
    pub(super) async fn list(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<Document>, BusError> {
        let mut listing = self.listing.lock().await;
        let all = match listing.take().filter(|_| after.is_some()) {
            Some(all) => all,
            None => self.protections().await.map_err(|e| bus_error(&e))?,
        };
        let start = all.partition_point(|one| one.key.as_str() < prefix || Some(one.key.as_str()) <= after);
        let rest = listing.insert(all)[start..].iter();
        Ok(rest.take_while(|one| one.key.starts_with(prefix)).take(limit).cloned().collect())
    }

    /// In the order of their keys.
    async fn protections(&self) -> Result<Vec<Document>, Failure> {
        let (reading, name) = (self.guard.read().await?, &self.guard.target.name);
        match reading.blocked {
            Some(blocked) if self.loads_topics => return Err(blocked.into()),
            Some(blocked) => warn!("this scan may list protected data, and no action runs: {blocked}"),
            None => {}
        }
        let mut documents = Vec::new();
        for one in self.guard.applicable(&reading.content) {
            let value = serde_json::to_vec(&one.stored().protection).map_err(bug)?;
            documents.push(Document { key: format!("{name}/{}", one.key()), value, revision: 0 });
        }
        documents.sort_by(|one, other| one.key.cmp(&other.key));
        Ok(documents)
    }
}

fn bus_error(failure: &Failure) -> BusError {
    let (what, why) = ("read the protections".to_owned(), failure.to_string());
    match failure {
        Failure::Failed { class: Class::Transient, .. } | Failure::Later { .. } => BusError::Unavailable { what, why },
        Failure::Failed { .. } => BusError::Refused { what, why },
    }
}
