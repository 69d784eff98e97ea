//! Finds out from node paths which systems a snapshot contains.

use std::collections::BTreeSet;
use std::path::Path;

use memchr::memmem::Finder;

use super::{Lines, parse_line};
use crate::stores::is_within;
use trimtab_target_api::Result;

/// The systems found in a snapshot. A dump of a shared ZooKeeper can contain several.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Contents {
    /// The file contains Pulsar metadata.
    pub pulsar: bool,
    /// The Hedwig regions in the file.
    pub hedwig_regions: BTreeSet<String>,
    /// The regions in which a hub is registered.
    pub regions_with_hubs: BTreeSet<String>,
}

impl Contents {
    /// Reads `file` until `enough` returns true or the file ends. Regions are expected below `hedwig_prefix`.
    ///
    /// # Errors
    /// When the file cannot be read or is damaged.
    pub fn read(file: &Path, hedwig_prefix: &str, enough: impl Fn(&Contents) -> bool) -> Result<Contents> {
        let prefix = format!("{}/", hedwig_prefix.trim_end_matches('/'));
        // Millions of ledger nodes can come first. Skip them without parsing their JSON.
        let words = ["/managed-ledgers", "/policies", "/topics", "/hosts/"].map(Finder::new);
        let mut contents = Contents::default();
        let mut lines = Lines::open(file)?;
        while !enough(&contents) && lines.next_line()? {
            if words.iter().all(|word| word.find(lines.bytes()).is_none()) {
                continue;
            }
            let path = parse_line(lines.bytes()).map_err(|why| lines.error(why))?.path;
            contents.pulsar |= is_within(&path, "/managed-ledgers") || is_within(&path, "/admin/policies");
            let Some((region, rest)) = path.strip_prefix(&prefix).and_then(|rest| rest.split_once('/')) else {
                continue;
            };
            if is_within(rest, "topics") {
                contents.hedwig_regions.insert(region.to_owned());
            } else if rest.starts_with("hosts/") {
                contents.regions_with_hubs.insert(region.to_owned());
            }
        }
        Ok(contents)
    }
}
