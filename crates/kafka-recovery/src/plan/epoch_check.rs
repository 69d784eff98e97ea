//! Decides whether an unreadable leader epoch checkpoint may be rebuilt.
//!
//! A broker deletes remote segments that are older than its first leader epoch. A checkpoint built from the local part
//! of a tiered partition would therefore destroy the remote part.

use std::path::Path;

use super::PlanInput;
use crate::config::Tiering;
use crate::epoch_repair::RESTORE;
use crate::error::{Error, Result};

/// Refuses the partition unless the repair of `checkpoint`, unreadable because of `damage`, is safe and was requested.
pub(super) fn check_allowed(
    input: &PlanInput<'_>,
    first_segment: Option<i64>,
    checkpoint: &Path,
    damage: &str,
) -> Result<()> {
    let refuse = |why: &str, hint: String| {
        Err(Error::refused(checkpoint, format!("an unreadable checkpoint ({damage}), {why}"), hint))
    };
    let topic = &input.directory.topic;
    let all_local = match input.all_settings.tiering(topic) {
        Tiering::Enabled => {
            return refuse(
                "and the partition is tiered: rebuilding or removing the file can make the broker delete remote \
                     segments",
                RESTORE.to_owned(),
            );
        }
        Tiering::DeclaredOff => true,
        // The local copy of the metadata can be stale or cut short. A log start below the first segment contradicts it.
        Tiering::Off => !input.has_log_start || first_segment.is_some_and(|base| base <= input.log_start),
        Tiering::Unknown => first_segment == Some(0),
    };
    if !all_local {
        return refuse(
            "and the partition may be tiered: rebuilding or removing the file can make the broker delete remote \
                 segments",
            format!(
                "{RESTORE}; only if the topic does not use tiered storage, run with --repair-checkpoints \
                 --topic {topic}:remote.storage.enable=false"
            ),
        );
    }
    if !input.repair_checkpoints {
        return refuse(
            "which takes the log dir offline in a broker",
            "--repair-checkpoints rebuilds it from all segments of the partition".to_owned(),
        );
    }
    Ok(())
}
