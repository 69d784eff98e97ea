//! Interprets the usual glob syntax. Anything rare or invalid is left to `globset`.

const MAX_ALTERNATIVES: usize = 16;

#[derive(Debug, Clone, Copy)]
enum Token {
    Byte(u8),
    /// `?`.
    Any,
    /// `[a-z]`, as an index into [`Wildcards::classes`].
    Class(u8),
    /// `*`.
    Star,
    /// `**/`: any number of whole segments.
    Segments,
    /// A final `**`.
    Rest,
}

#[derive(Debug, Clone, Copy)]
struct Class {
    /// One bit for each ASCII character.
    members: u128,
    is_negated: bool,
}

impl Class {
    /// `text` is what stands between the brackets.
    fn parse(text: &[u8]) -> Option<Class> {
        let is_negated = matches!(text, [b'!' | b'^', ..]);
        let (mut rest, mut members) = (&text[usize::from(is_negated)..], 0);
        loop {
            let (range, length) = match *rest {
                [] => return (members != 0).then_some(Class { members, is_negated }),
                [low @ b'0'..=b'z', b'-', high @ b'0'..=b'z', ..] if low <= high && low != b'[' => (low..=high, 3),
                [b'-'] => (b'-'..=b'-', 1),
                [one, ..] if one.is_ascii() && !b"[-/".contains(&one) => (one..=one, 1),
                _ => return None,
            };
            range.for_each(|byte| members |= 1 << byte);
            rest = &rest[length..];
        }
    }

    fn contains(self, byte: u8) -> bool {
        self.is_negated != (byte.is_ascii() && self.members & (1 << byte) != 0)
    }
}

/// A glob with its braces expanded.
#[derive(Debug, Clone)]
pub(super) struct Wildcards {
    alternatives: Vec<Vec<Token>>,
    classes: Vec<Class>,
    has_segments: bool,
}

impl Wildcards {
    /// `None` if the glob needs a regular expression, or may be invalid.
    pub(super) fn parse(text: &str, has_segments: bool) -> Option<Wildcards> {
        let mut glob = Wildcards { alternatives: vec![Vec::new()], classes: Vec::new(), has_segments };
        let (text, mut at) = (text.as_bytes(), 0);
        while at < text.len() {
            let starts_segment = at == 0 || text[at - 1] == b'/';
            let (token, length) = match &text[at..] {
                b"**" if starts_segment => (Token::Rest, 2),
                [b'*', b'*', b'/', _, ..] if starts_segment => (Token::Segments, 3),
                [b'{', inner @ ..] => {
                    at += 1 + glob.expand_braces(inner)?;
                    continue;
                }
                rest => glob.read_token(rest)?,
            };
            glob.alternatives.iter_mut().for_each(|tokens| tokens.push(token));
            at += length;
        }
        Some(glob)
    }

    /// The first token and its length.
    fn read_token(&mut self, text: &[u8]) -> Option<(Token, usize)> {
        Some(match text {
            [] | [b'\\'] | [b'{' | b'}', ..] | [b'*', b'*', ..] => return None,
            [b'\\', byte, ..] => (Token::Byte(*byte), 2),
            [b'*', ..] => (Token::Star, 1),
            [b'?', ..] => (Token::Any, 1),
            [b'[', inner @ ..] => {
                let end = inner.iter().position(|byte| *byte == b']')?;
                self.classes.push(Class::parse(&inner[..end])?);
                (Token::Class(u8::try_from(self.classes.len() - 1).ok()?), end + 2)
            }
            [byte, ..] => (Token::Byte(*byte), 1),
        })
    }

    /// Reads the text after an opening brace, and returns its length including the closing one.
    fn expand_braces(&mut self, text: &[u8]) -> Option<usize> {
        let (starts, mut choice, mut at) = (std::mem::take(&mut self.alternatives), Vec::new(), 0);
        loop {
            let Some(&end @ (b',' | b'}')) = text.get(at) else {
                let (token, length) = self.read_token(&text[at..])?;
                choice.push(token);
                at += length;
                continue;
            };
            if choice.is_empty() || self.alternatives.len() + starts.len() > MAX_ALTERNATIVES {
                return None;
            }
            self.alternatives.extend(starts.iter().map(|start| [&start[..], &choice].concat()));
            choice.clear();
            at += 1;
            if end == b'}' {
                return Some(at);
            }
        }
    }

    pub(super) fn is_match(&self, name: &str) -> bool {
        self.alternatives.iter().any(|tokens| self.match_tokens(tokens, name.as_bytes()))
    }

    /// After a mismatch, the latest `*` takes one more byte, or else the latest `**/` one more segment. An earlier one
    /// could reach nothing more.
    fn match_tokens(&self, tokens: &[Token], name: &[u8]) -> bool {
        let is_wild = |at: usize| at < name.len() && !(self.has_segments && name[at] == b'/');
        let (mut in_glob, mut in_name, mut star, mut segments) = (0, 0, None, None);
        loop {
            let token = tokens.get(in_glob);
            in_glob += 1;
            let advances = match token {
                Some(Token::Rest) => return true,
                None if in_name == name.len() => return true,
                None => false,
                Some(Token::Star) => {
                    star = Some((in_glob, in_name));
                    continue;
                }
                Some(Token::Segments) => {
                    (star, segments) = (None, Some((in_glob, in_name)));
                    continue;
                }
                Some(Token::Any) => is_wild(in_name),
                Some(&Token::Class(at)) => is_wild(in_name) && self.classes[usize::from(at)].contains(name[in_name]),
                Some(Token::Byte(byte)) => name.get(in_name) == Some(byte),
            };
            (in_glob, in_name) = match (&mut star, &mut segments) {
                _ if advances => (in_glob, in_name + 1),
                (Some((next, end)), _) if is_wild(*end) => {
                    *end += 1;
                    (*next, *end)
                }
                (_, Some((next, end))) => {
                    let Some(slash) = name[*end..].iter().position(|byte| *byte == b'/') else { return false };
                    *end += slash + 1;
                    star = None;
                    (*next, *end)
                }
                _ => return false,
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usual_globs_need_no_regular_expression() {
        for text in ["**", "**/t[0-9]", "a/**/t1", "a/[!c-z_-]/{t[0-9],u*}", r"a/b/\t?", "*/b/**"] {
            assert!(Wildcards::parse(text, true).is_some_and(|glob| glob.is_match("a/b/t1")), "{text}");
        }
    }
}
