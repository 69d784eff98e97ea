//! The flags that override the safety limits.

use clap::Args;
use trimtab_runtime::values::parse_size;

use super::heading::LIMITS;
use crate::config::ProcessConfig;
use crate::error::Usage;

/// The safety limits of one scan.
#[derive(Debug, Default, Args)]
pub struct CapArgs {
    /// Stop if a scan proposes more than this number of actions
    #[arg(long, value_name = "N", help_heading = LIMITS)]
    pub max_acts: Option<u64>,
    /// Stop if a scan would free more than this size, such as 10GiB
    #[arg(long, value_name = "BYTES", help_heading = LIMITS)]
    pub max_bytes: Option<String>,
    /// Stop if the actions affect more than this fraction (0 to 1) of the scanned topics or bytes
    #[arg(long, value_name = "SHARE", help_heading = LIMITS)]
    pub max_share: Option<f64>,
    /// Stop if the number of topics fell by more than this fraction (0 to 1) since the last scan
    #[arg(long, value_name = "SHARE", help_heading = LIMITS)]
    pub max_shrink: Option<f64>,
}

impl CapArgs {
    pub(crate) fn apply(&self, config: &mut ProcessConfig) -> anyhow::Result<()> {
        self.apply_unchecked(config)?;
        Ok(config.check()?)
    }

    /// For a configuration that is not complete yet.
    pub(crate) fn apply_unchecked(&self, config: &mut ProcessConfig) -> anyhow::Result<()> {
        let caps = &mut config.caps;
        caps.max_acts = self.max_acts.unwrap_or(caps.max_acts);
        caps.max_share = self.max_share.unwrap_or(caps.max_share);
        caps.max_shrink = self.max_shrink.unwrap_or(caps.max_shrink);
        if let Some(text) = &self.max_bytes {
            let bytes = parse_size(text).map_err(|why| Usage(format!("--max-bytes: {why}")))?;
            caps.max_bytes = u64::try_from(bytes).unwrap_or(0);
        }
        Ok(())
    }
}
