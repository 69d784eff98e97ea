//! One `--include`. It selects data for deletion, so it has fewer spellings than a protection: nothing is
//! percent-decoded, a glob must match the full path, and a name with a scheme is never a glob.

use trimtab_events::internal::glob::Matcher;
use trimtab_events::internal::{parse_printed, unescape};
use trimtab_events::names::{NameError, Naming, Pattern, partitioned_topic_of};

#[derive(Debug, Clone)]
pub(super) struct Inclusion {
    pub(super) pattern: Pattern,
    /// Not trimmed: `acme/orders/` can be what a shell made of an unset variable.
    path: String,
    glob: Option<Matcher>,
}

impl Inclusion {
    pub(super) fn parse(text: &str) -> Result<Inclusion, NameError> {
        let (path, is_exact) = (unescape(Naming::split(text).1).into_owned(), text.contains("://"));
        let pattern = if is_exact { parse_printed(text) } else { Pattern::parse(text) }?;
        // In a glob, `\\n` is a backslash and a letter.
        let glob = if text.contains(r"\\") { text } else { &path };
        let glob = if is_exact { None } else { Matcher::new(glob, true).ok() };
        Ok(Inclusion { pattern, path, glob })
    }

    /// Whether this names a topic, stream or ledger, or what contains it.
    pub(super) fn selects(&self, subject: &str) -> bool {
        let (naming, path) = Naming::split(subject);
        if naming.is_none() && !self.pattern.names_ledgers() {
            return false;
        }
        if self.glob.as_ref().is_some_and(|glob| glob.is_match(path)) {
            return true;
        }
        let Some(naming) = naming.filter(|own| self.pattern.naming().is_none_or(|named| named == *own)) else {
            return false;
        };
        let path = unescape(path);
        let parents = path.match_indices('/').take(naming.levels().len() - 1).map(|(end, _)| &path[..end]);
        let short_name = match naming {
            Naming::Pulsar => partitioned_topic_of(&path),
            Naming::JetStream if self.pattern.naming().is_none() => path.split_once('/').map(|(_, stream)| stream),
            _ => None,
        };
        parents.chain(short_name).chain([&*path]).any(|name| name == self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_selects_no_neighbour() {
        for (text, selected, neighbour) in [
            ("a/b", "persistent://a/b/t", "hedwig://a/b/t"),
            ("a/b/t", "persistent://a/b/t-partition-0", "persistent://a/b/t/u"),
            ("a/b/t u", "persistent://a/b/t u", "persistent://a/b/t%20u"),
            ("a/*", "jetstream://a/S", "persistent://a/b/t"),
            ("persistent://a/b/t[1]", "persistent://a/b/t[1]", "persistent://a/b/t1"),
            (r"a/b/\u{1b}", "persistent://a/b/\u{1b}", "persistent://a/b/u1b"),
            ("S", "jetstream://a/S", "persistent://public/default/S"),
            ("ledger/42", "ledger/42", "ledger/421"),
            ("**", "persistent://a/b/t", "ledger/42"),
        ] {
            let inclusion = Inclusion::parse(text).unwrap();
            assert!(inclusion.selects(selected) && !inclusion.selects(neighbour), "{text}");
        }
        for text in ["a/b/", "a/b/t?subscription=s"] {
            assert!(!Inclusion::parse(text).unwrap().selects("persistent://a/b/t"), "{text}");
        }
    }
}
