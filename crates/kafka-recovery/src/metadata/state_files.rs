//! Checks the small files of the KRaft metadata directory, which trimtab never writes.

use std::path::Path;

use crate::checkpoint::{Epochs, read_if_exists};
use crate::error::{Error, Result};
use crate::file_names::EPOCHS_FILE;

const RESTORE: &str =
    "trimtab never writes the KRaft metadata: restore the file, or replace this node's copy from the quorum";

/// Refuses a metadata directory on which a broker may not start. Returns a warning for damage that the broker clears.
pub(crate) fn check_state_files(directory: &Path, is_before_3_7: bool) -> Result<Option<String>> {
    let path = directory.join(EPOCHS_FILE);
    if let Some(Err(why)) = read_if_exists(&path)?.map(|bytes| Epochs::parse(&bytes)) {
        return Err(Error::refused(
            &path,
            format!("the file is unreadable ({why}), and a broker does not start on it"),
            RESTORE,
        ));
    }
    let path = directory.join("quorum-state");
    let parse = |bytes: Vec<u8>| {
        let line = bytes.split(|byte| *byte == b'\n').next().unwrap_or_default();
        serde_json::from_slice::<serde_json::Map<_, _>>(line)
    };
    match read_if_exists(&path)?.map(parse) {
        Some(Err(why)) if is_before_3_7 => {
            Ok(Some(format!("{} is unreadable ({why}); the broker clears it when it starts", path.display())))
        }
        Some(Err(why)) => {
            let why =
                format!("the file is unreadable ({why}); Kafka 3.7 clears it, but later versions do not start on it");
            Err(Error::refused(&path, why, RESTORE))
        }
        _ => Ok(None),
    }
}
