//! Parses the `java.util.Properties` text format, used by Kafka's `server.properties` and Pulsar's `broker.conf`.

mod placeholders;

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use crate::error::{Error, Result};

/// A Java properties file, such as a broker's `server.properties`.
#[derive(Clone, Debug, Default)]
pub struct Properties(Vec<Entry>);

impl Properties {
    /// Reads the file.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn read(path: &Path) -> Result<Self> {
        let bytes = read_limited(path).map_err(Error::io("read broker properties", path))?;
        let text = decode(&bytes).ok_or_else(|| {
            Error::setting(path.display().to_string(), "a broker cannot read UTF-16; save the file as UTF-8")
        })?;
        Ok(Self::parse(&text))
    }

    /// Reads Java's property format: `key=value`, `key: value` or `key value`, comments with `#` or `!`, a backslash
    /// at the end of a line continues it, the usual escapes.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        Self(parse(text))
    }

    /// The last value assigned to a key.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.iter().rfind(|entry| entry.key == key).map(|entry| entry.value.as_str())
    }

    /// The line number, key and value of every assignment, in file order.
    pub fn entries(&self) -> impl Iterator<Item = (usize, &str, &str)> {
        self.0.iter().map(|entry| (entry.line, entry.key.as_str(), entry.value.as_str()))
    }

    /// Resolves the `${provider:…}` placeholders in the values of `keys`, as the broker does. Other values are left
    /// alone, so that their secrets are not read.
    ///
    /// # Errors
    /// When a placeholder cannot be resolved; the error names it and its key.
    pub fn resolve(&mut self, keys: &[&str]) -> Result<()> {
        for key in keys {
            let Some(at) = self.0.iter().rposition(|entry| entry.key == *key) else { continue };
            self.0[at].value = placeholders::resolve(key, &self.0[at].value, self)?;
        }
        Ok(())
    }

    /// As [`Self::log_dirs`], with placeholders resolved.
    ///
    /// # Errors
    /// As [`Self::resolve`].
    pub fn resolved_log_dirs(&mut self) -> Result<Vec<PathBuf>> {
        self.resolve(&[if self.get("log.dirs").is_some() { "log.dirs" } else { "log.dir" }])?;
        Ok(self.log_dirs())
    }

    /// `log.dirs`, else `log.dir`; empty when neither is set.
    #[must_use]
    pub fn log_dirs(&self) -> Vec<PathBuf> {
        let list = self.get("log.dirs").or_else(|| self.get("log.dir")).unwrap_or_default();
        list.split(',').map(str::trim).filter(|dir| !dir.is_empty()).map(PathBuf::from).collect()
    }

    /// `metadata.log.dir`, if it is set.
    #[must_use]
    pub fn metadata_log_dir(&self) -> Option<PathBuf> {
        self.get("metadata.log.dir").map(str::trim).filter(|dir| !dir.is_empty()).map(PathBuf::from)
    }

    /// Parses the value of `key` as a positive integer.
    ///
    /// # Errors
    /// If the value is not one. The error names the key.
    pub fn positive(&self, key: &str) -> Result<Option<u64>> {
        let Some(text) = self.get(key) else {
            return Ok(None);
        };
        match text.trim().parse() {
            Ok(0) | Err(_) => Err(Error::setting(format!("{key}={text}"), "expected a positive integer")),
            Ok(n) => Ok(Some(n)),
        }
    }
}

/// One assignment, with escapes resolved.
#[derive(Clone, Debug)]
struct Entry {
    /// The line on which the assignment starts, counted from 1.
    line: usize,
    key: String,
    value: String,
}

/// This crate depends on no other crate of trimtab, so it cannot use their reader of input files.
fn read_limited(path: &Path) -> io::Result<Vec<u8>> {
    const LIMIT_MIB: u64 = 16;
    let mut bytes = Vec::new();
    if std::fs::File::open(path)?.take((LIMIT_MIB << 20) + 1).read_to_end(&mut bytes)? as u64 > LIMIT_MIB << 20 {
        return Err(io::Error::other(format!(
            "larger than the limit of {LIMIT_MIB} MiB; check that this is the right file"
        )));
    }
    Ok(bytes)
}

/// Decodes UTF-8, and any other byte as ISO 8859-1, which is Java's default. Returns `None` for UTF-16.
fn decode(bytes: &[u8]) -> Option<String> {
    if matches!(
        bytes,
        [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..] | [1..=255, 0, 1..=255, 0, ..] | [0, 1..=255, 0, 1..=255, ..]
    ) {
        return None;
    }
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().copied().map(char::from));
    }
    Some(text)
}

/// Returns the assignments in file order.
fn parse(text: &str) -> Vec<Entry> {
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    let mut lines = (1..).zip(text.split(['\n', '\r']).map(str::trim_start));
    let mut entries = Vec::new();
    while let Some((line, first)) = lines.next() {
        if first.is_empty() || first == "\\" || first.starts_with(['#', '!']) {
            continue;
        }
        let mut logical = first.to_owned();
        while logical.chars().rev().take_while(|c| *c == '\\').count() % 2 == 1 {
            logical.pop();
            logical.extend(lines.next().map(|(_, next)| next));
        }
        let (key, value) = split(&logical);
        entries.push(Entry { line, key: unescape(key), value: unescape(value) });
    }
    entries
}

/// Splits a logical line at its first unescaped separator.
fn split(line: &str) -> (&str, &str) {
    let mut escaped = false;
    for (at, c) in line.char_indices() {
        if !escaped && (c == '=' || c == ':' || c.is_whitespace()) {
            let rest = line[at..].trim_start();
            return (&line[..at], rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_start());
        }
        escaped = !escaped && c == '\\';
    }
    (line, "")
}

/// Works in UTF-16 so that two `\uXXXX` escapes can form a surrogate pair. A malformed `\u` is read as `u`.
fn unescape(text: &str) -> String {
    let mut units = Vec::new();
    let mut chars = text.chars();
    while let Some(mut c) = chars.next() {
        if c == '\\' {
            if let Some((unit, rest)) = unicode_escape(chars.as_str()) {
                units.push(unit);
                chars = rest.chars();
                continue;
            }
            c = match chars.next() {
                Some('t') => '\t',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('f') => '\x0c',
                Some(other) => other,
                None => break,
            };
        }
        units.extend_from_slice(c.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16_lossy(&units)
}

fn unicode_escape(text: &str) -> Option<(u16, &str)> {
    let (digits, rest) = text.strip_prefix('u')?.split_at_checked(4)?;
    let unit = u16::from_str_radix(digits, 16).ok().filter(|_| !digits.starts_with('+'))?;
    Some((unit, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn separators_escapes_and_continuations() {
        for (text, line, key, value) in [
            ("a\x0cb", 1, "a", "b"),
            ("a = = b ", 1, "a", "= b "),
            ("a", 1, "a", ""),
            ("# comment\\\ra:b", 2, "a", "b"),
            ("\r\na=b\\\r\n  #c\\", 2, "a", "b#c"),
            ("a\\\\=b\\\\\n", 1, "a\\", "b\\"),
            (r"a\ \u003d=\f\ud83d\ude00\\u0041", 1, "a =", "\x0c\u{1f600}\\u0041"),
            (r"a=\users\u00é", 1, "a", "usersu00é"),
        ] {
            let entries = parse(text);
            let found: Vec<_> = entries.iter().map(|e| (e.line, e.key.as_str(), e.value.as_str())).collect();
            assert_eq!(found, [(line, key, value)], "{text:?}");
        }
    }

    #[test]
    fn latin_1_comment_does_not_garble_utf_8_path() {
        assert_eq!(decode(b"#\xe9\na=/\xc3\xa9").as_deref(), Some("#é\na=/é"));
    }
}
