//! Reads the escapes with which control and direction characters in names are printed.

use std::borrow::Cow;

/// Whether `c` sets the direction of text, or is a Unicode line or paragraph separator.
pub fn changes_layout(c: char) -> bool {
    matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Reverses `\n`, `\u{1b}` and `\u001b`. A backslash is printed as it is, so `text` itself can also be the name.
pub fn unescape(text: &str) -> Cow<'_, str> {
    let Some((start, rest)) = text.split_once('\\') else { return Cow::Borrowed(text) };
    let mut name = start.to_owned();
    for part in rest.split('\\') {
        let (c, after) = read_escape(part).unwrap_or(('\\', part));
        name.push(c);
        name.push_str(after);
    }
    Cow::Owned(name)
}

fn read_escape(text: &str) -> Option<(char, &str)> {
    let (digits, rest) = match text.split_at_checked(1)? {
        ("n", rest) => return Some(('\n', rest)),
        ("r", rest) => return Some(('\r', rest)),
        ("t", rest) => return Some(('\t', rest)),
        ("u", rest) => rest.strip_prefix('{').map_or(rest.split_at_checked(4), |inner| inner.split_once('}'))?,
        _ => return None,
    };
    let c = char::from_u32(u32::from_str_radix(digits, 16).ok()?)?;
    (c.is_control() || changes_layout(c)).then_some((c, rest))
}
