//! A claim on a namespace. It ends when it is dropped, or when its process dies.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::LazyLock;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;
use trimtab_bus::wall_clock_ms;
use uuid::Uuid;

use super::record::Record;

const RENEW_EVERY: Duration = Duration::from_secs(20);
const VALID_MS: i64 = 120_000;

/// Equal for processes that see each other's process ids. `None` without Linux's `/proc`.
static PID_SPACE: LazyLock<Option<String>> = LazyLock::new(|| {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let user = std::os::unix::fs::MetadataExt::uid(&std::fs::metadata("/proc/self").ok()?);
    Some(format!("{} {} {user}", boot.trim(), std::fs::read_link("/proc/self/ns/pid").ok()?.display()))
});
static PROCESS: LazyLock<Uuid> = LazyLock::new(Uuid::now_v7);

/// The claims that this process has not dropped.
static LIVE_CLAIMS: Mutex<BTreeSet<Uuid>> = Mutex::new(BTreeSet::new());

/// A claim as it is stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Holder {
    claim: Uuid,
    pub(super) process: Uuid,
    pub(super) pid_space: Option<String>,
    pub(super) pid: u32,
    pub(super) until_ms: i64,
}

impl Holder {
    fn new(claim: Uuid) -> Holder {
        let until_ms = wall_clock_ms() + VALID_MS;
        Holder { claim, process: *PROCESS, pid_space: PID_SPACE.clone(), pid: std::process::id(), until_ms }
    }

    pub(super) fn is_alive(&self) -> bool {
        if self.process == *PROCESS {
            return LIVE_CLAIMS.lock().contains(&self.claim);
        }
        let is_visible = self.pid_space.is_some() && self.pid_space == *PID_SPACE;
        self.until_ms > wall_clock_ms() && (!is_visible || Path::new(&format!("/proc/{}", self.pid)).exists())
    }
}

/// Keeps other scans and executors from releasing a namespace.
pub struct Claim {
    id: Uuid,
    _renewal: AbortOnDropHandle<()>,
}

impl Claim {
    pub(super) fn new(record: &Record, namespace: &str) -> Claim {
        let (id, record, namespace) = (Uuid::now_v7(), record.clone(), namespace.to_owned());
        LIVE_CLAIMS.lock().insert(id);
        let renew = async move {
            loop {
                tokio::time::sleep(RENEW_EVERY).await;
                let renewed = record.update(&namespace, |entry| {
                    match entry.users.iter_mut().chain(&mut entry.releaser).find(|holder| holder.claim == id) {
                        Some(holder) => *holder = Holder::new(id),
                        None => entry.users.push(Holder::new(id)),
                    }
                });
                if let Err(error) = renewed.await {
                    warn!(namespace, %error, "cannot renew the claim on a namespace; retrying");
                }
            }
        };
        Claim { id, _renewal: AbortOnDropHandle::new(tokio::spawn(renew)) }
    }

    pub(super) fn holder(&self) -> Holder {
        Holder::new(self.id)
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        LIVE_CLAIMS.lock().remove(&self.id);
    }
}
