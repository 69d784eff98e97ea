//! The commands for a Kafka broker's disks: the report, `disk free`, the `apply` of its plans, and `disk restore`.

mod apply;
mod free;
mod plan_file;
mod protections;
mod records;
mod report;
mod restore;
mod summary;
mod text;
mod view;

use std::path::{Path, PathBuf};

use trimtab_recovery::Error;
use trimtab_recovery::internal::{Access, Broker};

pub(crate) use self::apply::apply;
pub(super) use self::free::free;
pub(crate) use self::plan_file::FreePlan;
pub(super) use self::report::report;
pub(super) use self::restore::restore;
pub(crate) use self::view::show;
use crate::config::ProcessConfig;
use crate::error::Usage;

fn open_broker(dirs: &[PathBuf], properties: Option<&Path>, access: Access) -> anyhow::Result<Broker> {
    Broker::open(dirs, properties, access).map_err(usage_unless_busy)
}

/// A running broker or a lack of space is no mistake in the arguments.
fn usage_unless_busy(error: Error) -> anyhow::Error {
    match error {
        Error::InUse { .. } | Error::NoSpace { .. } => error.into(),
        _ => Usage(error.to_string()).into(),
    }
}

/// An audit record on the full volume could not be written, or would take the space that the broker needs.
fn check_state_volume(config: &ProcessConfig, broker: &Broker) -> anyhow::Result<()> {
    let state = config.state_dir()?;
    let paths = [state.clone(), crate::wiring::audit_directory(config)?];
    if let Some(dir) = paths.iter().find_map(|path| broker.log_dir_on_volume_of(path)) {
        anyhow::bail!(Usage(format!(
            "the state directory {} is on the volume of {}, and the audit log must go to another one; give --state-dir \
             on another volume, and if the old directory has protections, copy it there first",
            state.display(),
            dir.display()
        )));
    }
    Ok(())
}
