//! Selects the system and the Hedwig region from a snapshot file.

use std::path::Path;

use trimtab_runtime::internal::systems::HEDWIG;
use trimtab_targets::snapshot::Contents;

use crate::config::{HedwigSettings, ProcessConfig};
use crate::error::Usage;
use crate::wiring::systems::target_for;

/// Sets `system` and `hedwig.region` from the snapshot, if they have their default values and the file does not contain
/// that default. Call it before the policy or the target name is derived from `config`.
///
/// # Errors
/// When the file cannot be read, contradicts the configuration, or has several regions and none is selected.
pub(crate) fn detect_snapshot(config: &mut ProcessConfig, file: &Path) -> anyhow::Result<()> {
    let target = target_for(config);
    let has_configured = |found: &Contents| target.is_in_snapshot(found);
    let found = Contents::read(file, &config.hedwig.prefix, has_configured)?;
    let regions: Vec<&str> = found.hedwig_regions.iter().map(String::as_str).collect();
    // If nothing is recognised, the configured system's reader reports what is missing.
    if has_configured(&found) || (!found.pulsar && regions.is_empty()) {
        return Ok(());
    }
    let refuse = |why: String| Err(Usage(format!("snapshot {} {why}", file.display())).into());
    if let Some(why) = target.snapshot_conflict(&found) {
        let system = if regions.is_empty() { "pulsar" } else { "hedwig" };
        return refuse(format!("contains {system} metadata, but {why}; use another file, or set system = {system:?}"));
    }
    let region = &mut config.hedwig.region;
    if !regions.contains(&region.as_str()) {
        let hint = format!("set hedwig.region (or TRIMTAB_HEDWIG__REGION) to one of: {}", regions.join(", "));
        if *region != HedwigSettings::default().region {
            return refuse(format!("has no Hedwig region {region:?}; {hint}"));
        }
        // Every action needs a hub, so a plan for a region without one could not be applied.
        let served: Vec<&str> =
            regions.iter().copied().filter(|name| found.regions_with_hubs.contains(*name)).collect();
        let ((&[only], _) | (_, &[only])) = (&regions[..], &served[..]) else {
            return refuse(format!("has several Hedwig regions; {hint}"));
        };
        if regions.len() > 1 {
            eprintln!("warning: only region {only} has a running hub; to read another region, {hint}");
        }
        only.clone_into(region);
    }
    eprintln!("Reading snapshot {} as Hedwig region {region}.", file.display());
    config.system = HEDWIG;
    Ok(())
}
