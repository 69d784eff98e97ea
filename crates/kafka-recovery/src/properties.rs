//! Parses the `java.util.Properties` text format, used by Kafka's `server.properties` and Pulsar's `broker.conf`.

/// One assignment, with escapes resolved.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    /// The line on which the assignment starts, counted from 1.
    pub(crate) line: usize,
    pub(crate) key: String,
    pub(crate) value: String,
}

/// Decodes UTF-8, and any other byte as ISO 8859-1, which is Java's default. Returns `None` for UTF-16.
pub(crate) fn decode(bytes: &[u8]) -> Option<String> {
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
pub(crate) fn parse(text: &str) -> Vec<Entry> {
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
