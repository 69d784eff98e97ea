//! Canonical stream names: `jetstream://account/stream`, with each part percent-encoded where necessary.

/// A stream of an account.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamName {
    /// The account name, from the configuration or the server.
    pub account: String,
    /// The stream name.
    pub stream: String,
}

const SCHEME: &str = "jetstream://";

impl StreamName {
    /// Creates a name from unencoded parts.
    pub fn new(account: impl Into<String>, stream: impl Into<String>) -> StreamName {
        StreamName { account: account.into(), stream: stream.into() }
    }

    /// The canonical name.
    pub fn subject(&self) -> String {
        format!("{SCHEME}{}", self.plain())
    }

    /// `account/stream`, the form that shards and globs use.
    pub fn plain(&self) -> String {
        format!("{}/{}", encode(&self.account), encode(&self.stream))
    }

    /// Parses a canonical name. Returns `None` for any other name or encoding.
    pub fn of_subject(subject: &str) -> Option<StreamName> {
        StreamName::of_plain(subject.strip_prefix(SCHEME)?)
    }

    /// Parses `account/stream`. Returns `None` unless the encoding is canonical.
    pub fn of_plain(plain: &str) -> Option<StreamName> {
        let (account, stream) = plain.split_once('/')?;
        let name = StreamName { account: decode(account)?, stream: decode(stream)? };
        (is_token(&name.stream) && !name.account.is_empty() && name.plain() == plain).then_some(name)
    }
}

/// Whether this is a valid stream or consumer name: one subject token, which cannot address another resource.
pub(super) fn is_token(name: &str) -> bool {
    // The server's own rule, `isValidAssetName`.
    !name.is_empty() && !name.contains(['.', '*', '>', '/', '\\', ' ', '\t', '\r', '\n', '\x0c'])
}

/// Leaves non-ASCII characters unencoded, which `percent_encoding` cannot do. Stored names depend on this.
pub(super) fn encode(part: &str) -> String {
    let mut text = String::with_capacity(part.len());
    for c in part.chars() {
        match c {
            '/' | '%' | '?' | '#' => text.push_str(&format!("%{:02X}", u32::from(c))),
            c if c.is_ascii_whitespace() || c.is_ascii_control() => text.push_str(&format!("%{:02X}", u32::from(c))),
            c => text.push(c),
        }
    }
    text
}

fn decode(part: &str) -> Option<String> {
    percent_encoding::percent_decode_str(part).decode_utf8().ok().map(String::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_canonical_encoding_is_accepted() {
        for (account, stream, plain) in [
            ("$G", "ORDERS", "$G/ORDERS"),
            ("a/b", "x?y#z%", "a%2Fb/x%3Fy%23z%25"),
            ("my account", "ü", "my%20account/ü"),
            ("$G", "A\u{a0}B\u{1b}", "$G/A\u{a0}B%1B"),
        ] {
            let name = StreamName::new(account, stream);
            assert_eq!(name.plain(), plain);
            assert_eq!(StreamName::of_subject(&name.subject()), Some(name));
        }
        for other in [
            "persistent://a/b",
            "jetstream://a",
            "jetstream:///b",
            "jetstream://a/",
            "jetstream://a/b/c",
            "jetstream://a/b.c",
            "jetstream://a/b>",
            "jetstream://a/b c",
            "jetstream://a/%62",
            "jetstream://a/%2",
            "jetstream://a/%ZZ",
            "jetstream://a/%+1",
            "jetstream://a/%C3%BC",
            "jetstream://a/%ü",
        ] {
            assert_eq!(StreamName::of_subject(other), None, "{other}");
        }
    }
}
