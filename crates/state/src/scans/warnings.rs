//! The warnings of a target's latest scan.

use trimtab_runtime::worker::Failure;
use uuid::Uuid;

use super::Scans;

impl Scans {
    /// Stores the warnings of a target's latest scan, as many as fit into one document.
    pub async fn set_warnings(&self, target: &str, scan: Uuid, mut warnings: Vec<String>) -> Result<(), Failure> {
        if warnings.is_empty() {
            return Ok(());
        }
        let (all, mut bytes) = (warnings.len(), 0);
        warnings.retain(|warning| {
            bytes += warning.len();
            bytes < trimtab_bus::MAX_VALUE_BYTES / 4
        });
        match all - warnings.len() {
            0 => {}
            1 => warnings.push("1 more warning is in the scanner's log".to_owned()),
            more => warnings.push(format!("{more} more warnings are in the scanner's log")),
        }
        self.update_or_default(&warnings_key(target), |stored: &mut (Uuid, Vec<String>)| {
            *stored = (scan, warnings.clone())
        })
        .await
    }

    /// The warnings of a scan, until a later scan of the target replaces them.
    pub async fn warnings(&self, target: &str, scan: Uuid) -> Result<Vec<String>, Failure> {
        let stored = self.get::<(Uuid, Vec<String>)>(&warnings_key(target)).await?;
        Ok(stored.filter(|((of, _), _)| *of == scan).map(|((_, warnings), _)| warnings).unwrap_or_default())
    }
}

fn warnings_key(target: &str) -> String {
    format!("last/warnings/{target}")
}
