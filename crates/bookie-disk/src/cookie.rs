//! Reads the cookie (`current/VERSION`), which ties a directory to one bookie of one cluster.

use std::path::Path;

use crate::DiskError;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Cookie {
    pub(crate) bookie: String,
    pub(crate) instance_id: Option<String>,
    /// The number of ledger directories that the bookie has.
    pub(crate) directory_count: Option<usize>,
}

impl Cookie {
    pub(crate) fn read(current: &Path) -> Result<Cookie, DiskError> {
        let path = current.join("VERSION");
        let bytes = std::fs::read(&path).map_err(|e| DiskError::unreadable(&path, e))?;
        Cookie::parse(&String::from_utf8_lossy(&bytes)).ok_or_else(|| DiskError::WrongDirectory {
            path,
            why: "is not the cookie of a bookie of release 4.2 or later; check --ledger-dir".to_owned(),
        })
    }

    /// Layout versions 4 and later are a line with the version, followed by protobuf's text format.
    fn parse(text: &str) -> Option<Cookie> {
        text.lines().next()?.trim().parse::<u32>().ok().filter(|version| *version >= 4)?;
        let field = |name: &str| {
            let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
            value.trim().strip_prefix('"')?.strip_suffix('"').filter(|value| !value.is_empty())
        };
        Some(Cookie {
            bookie: field("bookieHost")?.to_owned(),
            instance_id: field("instanceId").map(str::to_owned),
            directory_count: field("ledgerDirs").and_then(|list| list.split("\\t").next()?.parse().ok()),
        })
    }
}
