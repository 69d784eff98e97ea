//! Values that must not appear in output, logs, traces or stored data.
//!
//! Unlike a general secret wrapper, [`SecretUrl`] still shows the host, so that an error can name the server.

use std::borrow::Cow;
use std::fmt;

use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize, Serializer};

const MASK: &str = "***";

/// Schemes of network addresses. Resource names, such as `jetstream://a@b/S`, may contain an `@` that hides nothing.
const NETWORK_SCHEMES: [&str; 9] = ["http", "https", "nats", "tls", "ws", "wss", "pulsar", "ssl", "zk"];

/// A password or token. `Display`, `Debug` and serialisation show `***`.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct Secret(String);

impl Secret {
    /// Wraps a value.
    pub fn new(value: impl Into<String>) -> Secret {
        Secret(value.into())
    }

    /// The value, for sending it to a server.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(MASK)
    }
}

/// An address, or a comma-separated list of addresses, that may contain credentials. `Display`, `Debug` and
/// serialisation show `***` in their place. The text need not be a valid URL, because errors quote invalid ones.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretUrl {
    text: String,
    secret_path: bool,
}

impl SecretUrl {
    /// An address whose secret is the part before the `@`.
    pub fn new(text: impl Into<String>) -> SecretUrl {
        SecretUrl { text: text.into(), secret_path: false }
    }

    /// An address whose path and query are secret too, as a webhook's usually are.
    pub fn webhook(text: impl Into<String>) -> SecretUrl {
        SecretUrl { text: text.into(), secret_path: true }
    }

    /// The whole address, for connecting to it.
    pub fn expose(&self) -> &str {
        &self.text
    }

    /// The addresses with their credentials removed.
    pub fn without_credentials(&self) -> String {
        self.addresses().map(|address| [address.scheme, address.location].concat()).collect::<Vec<_>>().join(",")
    }

    /// The percent-decoded user and password of each address that has credentials. `token@host` has no password.
    pub fn logins(&self) -> Vec<(Secret, Option<Secret>)> {
        let decode = |text: &str| Secret::new(percent_decode_str(text).decode_utf8_lossy());
        let login = |userinfo: &str| match userinfo.split_once(':') {
            Some((user, password)) => (decode(user), Some(decode(password))),
            None => (decode(userinfo), None),
        };
        self.addresses().filter_map(|address| address.userinfo).filter(|text| !text.is_empty()).map(login).collect()
    }

    /// Splits only before a scheme or after `@host:port`, because any other comma may be part of a password.
    fn addresses(&self) -> impl Iterator<Item = Address<'_>> {
        let text = self.text.as_str();
        let ends_with_port = |before: &str| {
            let port = before.rsplit_once('@').and_then(|(_, location)| location.rsplit_once(':'));
            port.is_some_and(|(_, port)| port.parse::<u16>().is_ok())
        };
        let separates = move |at: &usize| !scheme_of(&text[at + 1..]).is_empty() || ends_with_port(&text[..*at]);
        let commas = text.match_indices(',').map(|(at, _)| at).filter(separates);
        let mut start = 0;
        commas.chain([text.len()]).map(move |end| {
            let address = Address::split(&text[start..end]);
            start = end + 1;
            address
        })
    }
}

impl fmt::Display for SecretUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.secret_path {
            let scheme = scheme_of(&self.text);
            let rest = &self.text[scheme.len()..];
            let (authority, path) = rest.split_at(rest.find(['/', '?', '#', '\\']).unwrap_or(rest.len()));
            // With an `@` after the first slash, the apparent host may be the start of a password.
            if scheme.is_empty() || path.contains('@') {
                return write!(f, "{scheme}{MASK}");
            }
            write!(f, "{scheme}{}", Address::split(authority))?;
            return if matches!(path, "" | "/") { f.write_str(path) } else { write!(f, "/{MASK}") };
        }
        f.write_str(&self.addresses().map(|address| address.to_string()).collect::<Vec<_>>().join(","))
    }
}

macro_rules! debug_and_serialize_as_display {
    ($($name:ty),*) => {$(
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.to_string().fmt(f)
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }
    )*};
}

debug_and_serialize_as_display!(Secret, SecretUrl);

struct Address<'a> {
    /// Empty, or ends with `://`.
    scheme: &'a str,
    userinfo: Option<&'a str>,
    location: &'a str,
}

impl Address<'_> {
    fn split(text: &str) -> Address<'_> {
        let scheme = scheme_of(text);
        let rest = &text[scheme.len()..];
        match rest.rsplit_once('@') {
            Some((userinfo, location)) => Address { scheme, userinfo: Some(userinfo), location },
            None => Address { scheme, userinfo: None, location: rest },
        }
    }
}

impl fmt::Display for Address<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.userinfo {
            Some(_) => write!(f, "{}{MASK}@{}", self.scheme, self.location),
            None => write!(f, "{}{}", self.scheme, self.location),
        }
    }
}

/// The start of `text` through `://`, or nothing if it does not start with a scheme.
fn scheme_of(text: &str) -> &str {
    let is_scheme = |name: &str| name.trim_start().chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c));
    text.find("://").filter(|at| is_scheme(&text[..*at])).map_or("", |at| &text[..at + 3])
}

/// Masks the credentials of every well-formed network URL in a message, such as an error from a library.
pub fn redact_urls(text: &str) -> Cow<'_, str> {
    if !text.contains('@') {
        return Cow::Borrowed(text);
    }
    let (mut redacted, mut rest) = (String::with_capacity(text.len()), text);
    while let Some((before, after)) = rest.split_once("://") {
        redacted.extend([before, "://"]);
        let scheme = before.rsplit(|c: char| !c.is_ascii_alphanumeric()).next().unwrap_or_default();
        let is_network = NETWORK_SCHEMES.iter().any(|known| known.eq_ignore_ascii_case(scheme));
        let authority = after.split(|c: char| c.is_whitespace() || "/\"".contains(c)).next().unwrap_or_default();
        rest = after;
        if let Some(at) = authority.rfind('@').filter(|_| is_network) {
            redacted.push_str(MASK);
            rest = &after[at..];
        }
    }
    Cow::Owned(redacted + rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_shown_as(value: &(impl fmt::Display + fmt::Debug + Serialize), shown: &str) {
        assert_eq!(value.to_string(), shown);
        assert_eq!(format!("{value:?}"), format!("{shown:?}"));
        assert_eq!(serde_json::to_value(value).unwrap(), shown);
    }

    #[test]
    fn display_debug_and_serialisation_redact() {
        assert_shown_as(&Secret::new("pw"), "***");
        for (text, shown) in [
            ("nats://h:4222", "nats://h:4222"),
            ("nats://u:pw@a, tls://token@b,c", "nats://***@a, tls://***@b,c"),
            ("nats://u:p/w,@ #\"@h", "nats://***@h"),
            ("u:p://w@h", "***@h"),
            ("u:pw@a:1,u:pw@b:2", "***@a:1,***@b:2"),
            ("", ""),
        ] {
            assert_shown_as(&SecretUrl::new(text), shown);
        }
        for (text, shown) in [
            ("https://u:pw@h:1/hooks/pw?key=pw", "https://***@h:1/***"),
            ("https://h?key=pw", "https://h/***"),
            ("https://u:p/w@h", "https://***"),
            ("h/hooks/pw", "***"),
            ("http://h/", "http://h/"),
        ] {
            assert_shown_as(&SecretUrl::webhook(text), shown);
        }
    }

    #[test]
    fn logins_are_decoded_and_removed() {
        let url = SecretUrl::new("nats://u:p%40:w@a,tls://token@b,nats://c");
        assert_eq!(url.logins(), [(Secret::new("u"), Some(Secret::new("p@:w"))), (Secret::new("token"), None)]);
        assert_eq!(url.without_credentials(), "nats://a,tls://b,nats://c");
    }

    #[test]
    fn messages_keep_everything_but_credentials() {
        let redacted = redact_urls("at nats://u:pw@a,pulsar+ssl://pw@b: HTTP://u:p@w@c/d@e");
        assert_eq!(redacted, "at nats://***@a,pulsar+ssl://***@b: HTTP://***@c/d@e");
        let harmless = r#"jetstream://a@b/S {"url":"http://h","by":"a@b"} http://h by a@b"#;
        assert_eq!(redact_urls(harmless), harmless);
    }
}
