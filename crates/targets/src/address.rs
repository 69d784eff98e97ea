//! Metadata store addresses, in every spelling that Pulsar and BookKeeper accept.

use std::collections::BTreeSet;

use trimtab_events::secret::SecretUrl;

use trimtab_target_api::{Class, Result, TargetError};

const DEFAULT_PORT: u16 = 2181;
const DEFAULT_LEDGERS_ROOT: &str = "/ledgers";

/// The settings that name the local store, in order of precedence.
pub const LOCAL_STORE_KEYS: [&str; 2] = ["metadataStoreUrl", "zookeeperServers"];
/// The settings that name the configuration store, in order of precedence.
pub const CONFIGURATION_STORE_KEYS: [&str; 3] =
    ["configurationMetadataStoreUrl", "configurationStoreServers", "globalZookeeperServers"];
/// The setting that names BookKeeper's metadata.
pub const BOOKKEEPER_STORE_KEY: &str = "bookkeeperMetadataServiceUri";

/// The address of a ZooKeeper ensemble. `Display` gives `zk://host:port,host:port/chroot`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreAddress {
    hosts: Vec<String>,
    /// Empty, or a path without a trailing slash.
    path: String,
    /// The spelling is BookKeeper's own (`zk+null://`), whose path ends with the root of the ledgers.
    names_ledgers_root: bool,
}

impl StoreAddress {
    /// Parses an address.
    ///
    /// # Errors
    /// If it is malformed or not a ZooKeeper address.
    pub fn parse(text: &str) -> Result<StoreAddress> {
        let what = || format!("reading the address {:?}", SecretUrl::new(text));
        let invalid = |why: &str| TargetError::new(Class::Invalid, what(), why);
        let rest = text.trim().trim_start_matches("metadata-store:");
        // In zk:2181, zk is the host.
        let is_port = |rest: &str| rest.split([',', ';', '/']).next().is_some_and(|port| port.parse::<u16>().is_ok());
        let (scheme, rest) = match rest.split_once(':') {
            Some((scheme, after)) if !is_port(after) && !scheme.contains(['[', ',', ';']) => (scheme, after),
            _ => ("", rest),
        };
        match scheme.split('+').next().unwrap_or_default().to_ascii_lowercase().as_str() {
            "" | "zk" => {}
            "http" | "https" => {
                return Err(invalid(
                    "this is a broker's address, and a metadata store is needed here; give one such as zk://host:2181",
                ));
            }
            "pulsar" => return Err(invalid(&format!("this address is for the binary protocol; {USE_BROKER}"))),
            "rocksdb" | "memory" => {
                return Err(invalid(&format!("only the standalone broker can read this store; {USE_BROKER}")));
            }
            "oxia" | "etcd" => {
                return Err(invalid(&format!("ZooKeeper is the only store that trimtab reads directly; {USE_BROKER}")));
            }
            _ => return Err(invalid(EXPECTED)),
        }
        // A query holds options of Pulsar's client.
        let rest = rest.strip_prefix("//").unwrap_or(rest).split('?').next().unwrap_or_default();
        let (hosts, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let hosts = hosts.split([',', ';']).map(with_port).collect::<Option<_>>().ok_or_else(|| invalid(EXPECTED))?;
        Ok(StoreAddress {
            hosts,
            path: path.trim_end_matches('/').to_owned(),
            names_ledgers_root: scheme.contains('+'),
        })
    }

    /// Parses a `bookkeeperMetadataServiceUri` into the store and the root of the ledgers in it.
    ///
    /// # Errors
    /// As [`StoreAddress::parse`].
    pub fn parse_bookkeeper(text: &str) -> Result<(StoreAddress, String)> {
        let mut address = StoreAddress::parse(text)?;
        // Pulsar's driver takes the whole path as a chroot, and keeps the ledgers in /ledgers below it.
        let root = match address.path.rfind('/') {
            Some(last) if !text.trim().starts_with("metadata-store:") => address.path.split_off(last),
            _ => DEFAULT_LEDGERS_ROOT.to_owned(),
        };
        address.names_ledgers_root = false;
        Ok((address, root))
    }

    /// The chroot, or an empty string.
    pub fn chroot(&self) -> &str {
        self.path.strip_suffix(DEFAULT_LEDGERS_ROOT).filter(|_| self.names_ledgers_root).unwrap_or(&self.path)
    }

    /// Whether both have the same chroot and a server in common.
    pub fn is_same_store(&self, other: &StoreAddress) -> bool {
        self.is_same_node("", other, "")
    }

    /// Whether `path` in this store is the node that `other` reaches as `other_path`, perhaps through another chroot.
    pub fn is_same_node(&self, path: &str, other: &StoreAddress, other_path: &str) -> bool {
        let hosts =
            |address: &StoreAddress| address.hosts.iter().map(|host| host.to_lowercase()).collect::<BTreeSet<_>>();
        [self.chroot(), path].concat() == [other.chroot(), other_path].concat()
            && !hosts(self).is_disjoint(&hosts(other))
    }

    /// ZooKeeper's connection string.
    pub(crate) fn servers(&self) -> String {
        self.hosts.join(",") + self.chroot()
    }
}

const USE_BROKER: &str = "give a broker's web address instead, such as --from http://HOST:8080";
const EXPECTED: &str = "expected zk://host:port,host:port/chroot";

fn with_port(host: &str) -> Option<String> {
    let host = host.trim();
    let (name, port) = match host.rsplit_once(':') {
        Some((name, port)) if !host.ends_with(']') => (name, port.parse().ok()?),
        _ => (host, DEFAULT_PORT),
    };
    let valid = !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || "-._[]:%".contains(c));
    valid.then(|| format!("{name}:{port}"))
}

impl std::fmt::Display for StoreAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "zk://{}", self.servers())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_has_one_canonical_form() {
        for (text, servers) in [
            ("a:1", "a:1"),
            ("zk:2181", "zk:2181"),
            ("zk:zk:2181", "zk:2181"),
            ("zk:10.0.0.1:1", "10.0.0.1:1"),
            (" zk://a:1, b:2/x/ ", "a:1,b:2/x"),
            ("a,b:2/x", "a:2181,b:2/x"),
            ("metadata-store:zk:a:1/x?batchingEnabled=false", "a:1/x"),
            ("zk+null://a:1;b:2/ledgers", "a:1,b:2"),
            ("zk+hierarchical://a:1/x/ledgers", "a:1/x"),
            ("[::1]:1,[::2]", "[::1]:1,[::2]:2181"),
        ] {
            assert_eq!(StoreAddress::parse(text).unwrap().servers(), servers, "{text}");
        }
    }

    #[test]
    fn other_addresses_get_a_next_step() {
        for (text, hint) in [
            ("", "expected"),
            ("zk://a:x", "expected"),
            ("a:99999", "expected"),
            ("\"zk:a:1\"", "expected"),
            ("pulsar+ssl://a:6651", "--from http://"),
            ("oxia://a:6648/broker", "--from http://"),
            ("rocksdb://data", "--from http://"),
        ] {
            assert!(StoreAddress::parse(text).unwrap_err().why.contains(hint), "{text}");
        }
    }

    #[test]
    fn bookkeeper_address_is_split_into_store_and_root() {
        for (text, servers, root) in [
            ("zk+null://a:1/bk/ledgers", "a:1/bk", "/ledgers"),
            ("zk://a:1/books", "a:1", "/books"),
            ("zk://a:1", "a:1", "/ledgers"),
            ("metadata-store:zk:a:1/bk", "a:1/bk", "/ledgers"),
        ] {
            let (address, found) = StoreAddress::parse_bookkeeper(text).unwrap();
            assert_eq!((address.servers().as_str(), found.as_str()), (servers, root), "{text}");
        }
    }
}
