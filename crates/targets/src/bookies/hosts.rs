//! The addresses of bookies, and the patterns that allow them.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use globset::{GlobBuilder, GlobMatcher};
use reqwest::Url;

/// `HOST` or `HOST:PORT`. In a host, `*` matches within one dot-separated part, and `*` alone matches any host.
#[derive(Debug, Clone)]
pub struct HostPattern {
    host: HostMatcher,
    port: Option<u16>,
}

#[derive(Debug, Clone)]
enum HostMatcher {
    Any,
    Name(GlobMatcher),
    /// Separate from names, so that `10.0.0.*` does not match the domain `10.0.0.example`.
    Ipv4(GlobMatcher),
    Ipv6(Ipv6Addr),
}

impl FromStr for HostPattern {
    type Err = String;

    fn from_str(text: &str) -> Result<HostPattern, String> {
        let parse = || {
            let (host, port) = split(text)?;
            let host = match host {
                "*" => HostMatcher::Any,
                _ if host.starts_with('[') => HostMatcher::Ipv6(parse_ipv6(host)?),
                _ if !is_name(&host.replace('*', "x")) || host.contains("**") => return None,
                _ if host.chars().all(|c| c.is_ascii_digit() || ".*".contains(c)) => HostMatcher::Ipv4(compile(host)?),
                _ => HostMatcher::Name(compile(host)?),
            };
            Some(HostPattern { host, port })
        };
        parse().ok_or_else(|| "expected HOST or HOST:PORT, such as bookie-*.example.com:8000 or 10.0.0.*".to_owned())
    }
}

impl HostPattern {
    pub(super) fn matches(&self, address: &Address) -> bool {
        let path = address.host.replace('.', "/");
        let host_matches = match &self.host {
            HostMatcher::Any => true,
            HostMatcher::Name(glob) => glob.is_match(path),
            HostMatcher::Ipv4(glob) => address.host.parse::<Ipv4Addr>().is_ok() && glob.is_match(path),
            HostMatcher::Ipv6(ip) => parse_ipv6(&address.host) == Some(*ip),
        };
        host_matches && self.port.is_none_or(|port| port == address.port)
    }
}

/// Dots become path separators, which `*` does not cross.
fn compile(host: &str) -> Option<GlobMatcher> {
    // No host name is longer, and compiling a huge glob panics.
    if host.len() > 255 {
        return None;
    }
    let glob = GlobBuilder::new(&host.replace('.', "/")).literal_separator(true).case_insensitive(true).build();
    Some(glob.ok()?.compile_matcher())
}

/// A host and port, with the host spelled as the HTTP client will resolve it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Address {
    host: String,
    port: u16,
}

impl Address {
    /// Rejects everything that a URL parser could read as a user, a path or another host.
    pub(super) fn parse(text: &str) -> Option<Address> {
        let (host, port) = split(text).filter(|(host, _)| is_name(host) || parse_ipv6(host).is_some())?;
        let url = Url::parse(&format!("http://{host}")).ok()?;
        Some(Address { host: url.host_str()?.to_owned(), port: port? })
    }

    pub(super) fn is_loopback(&self) -> bool {
        is_loopback(self.host.trim_matches(['[', ']']))
    }
}

impl std::fmt::Display for Address {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

pub(super) fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// `HOST:PORT`, with an IPv6 address in brackets.
pub(super) fn join(host: &str, port: impl std::fmt::Display) -> String {
    if host.parse::<Ipv6Addr>().is_ok() { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

fn split(text: &str) -> Option<(&str, Option<u16>)> {
    match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
        Some((host, port)) => Some((host, Some(port.parse().ok().filter(|&port| port != 0)?))),
        None => Some((text, None)),
    }
}

fn is_name(host: &str) -> bool {
    let is_label =
        |label: &str| !label.is_empty() && label.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
    host.strip_suffix('.').unwrap_or(host).split('.').all(is_label)
}

fn parse_ipv6(host: &str) -> Option<Ipv6Addr> {
    host.strip_prefix('[')?.strip_suffix(']')?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_only_the_hosts_and_ports_that_they_name() {
        for (pattern, address, expected) in [
            ("bookie-1", "BOOKIE-1:8000", true),
            ("bookie-1", "bookie-10:8000", false),
            ("bookie-1:8000", "bookie-1:8001", false),
            ("Bookie-*.pulsar.svc:8000", "bookie-12.pulsar.svc:8000", true),
            ("bookie-*.pulsar.svc", "bookie-1.other.pulsar.svc:8000", false),
            ("bookie-*", "bookie-1.example.com:8000", false),
            ("bookie-*", "bookie-1.:8000", false),
            ("bookie-*.svc.", "bookie-1.svc.:8000", true),
            ("10.0.0.*", "10.0.0.17:8000", true),
            ("10.0.0.*", "10.0.0.example:8000", false),
            // A URL parser reads the first part as octal 8.
            ("010.0.0.*", "010.0.0.1:8000", false),
            ("*:8000", "a.b.c:8000", true),
            ("*:8000", "a.b.c:80", false),
            ("[fd00::1]", "[fd00:0::1]:8000", true),
            ("[fd00::1]:8000", "[fd00::2]:8000", false),
        ] {
            let matches = pattern.parse::<HostPattern>().unwrap().matches(&Address::parse(address).unwrap());
            assert_eq!(matches, expected, "{pattern} {address}");
        }
    }

    #[test]
    fn malformed_patterns_and_addresses_are_rejected() {
        for text in ["", ":1", "a:", "a:0", "a:65536", "a..b:1", "http://a:1", "a@b:1", "a/b:1", "a#b:1", "::1", "**:1"]
        {
            assert!(text.parse::<HostPattern>().is_err(), "{text}");
            assert_eq!(Address::parse(text), None, "{text}");
        }
        assert_eq!((Address::parse("no-port"), Address::parse("*:1")), (None, None));
    }
}
