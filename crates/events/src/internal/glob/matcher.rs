//! Matches one glob. Compiling a regular expression costs more than deciding a topic, so the usual globs have none.

use std::sync::{Arc, OnceLock};

use globset::{Error, Glob, GlobBuilder, GlobSet};

use super::check_size;

const MAX_ALTERNATIVES: usize = 16;

/// A valid glob, with the meaning that `globset` gives it.
#[derive(Debug, Clone)]
pub struct Matcher {
    text: String,
    has_segments: bool,
    form: Form,
}

#[derive(Debug, Clone)]
enum Form {
    /// `**`.
    Everything,
    /// Alternatives with only `*` and `?`. They are prefixes if the glob ends in `/**`.
    Wildcards {
        globs: Vec<String>,
        is_prefix: bool,
    },
    Regex(Arc<LazyRegex>),
}

#[derive(Debug)]
struct LazyRegex {
    glob: Glob,
    /// Unlike a matcher, a set does not panic if it is too large.
    compiled: OnceLock<Result<GlobSet, Error>>,
}

impl LazyRegex {
    fn compile(&self) -> Result<&GlobSet, &Error> {
        self.compiled.get_or_init(|| GlobSet::new([&self.glob])).as_ref()
    }
}

impl Matcher {
    /// With `has_segments`, only `**` matches a `/`. The text must pass [`check_size`] or [`Matcher::check_compiles`].
    pub fn new(text: &str, has_segments: bool) -> Result<Matcher, Error> {
        let prefix = text.strip_suffix("**").filter(|prefix| prefix.ends_with('/'));
        let form = if text == "**" {
            Form::Everything
        } else if let Some(globs) = expand_braces(prefix.unwrap_or(text)) {
            Form::Wildcards { globs, is_prefix: prefix.is_some() }
        } else {
            let glob = GlobBuilder::new(text).literal_separator(has_segments).build()?;
            Form::Regex(Arc::new(LazyRegex { glob, compiled: OnceLock::new() }))
        };
        Ok(Matcher { text: text.to_owned(), has_segments, form })
    }

    /// Fails if the glob is too large to match anything.
    pub fn check_compiles(&self) -> Result<(), Error> {
        match &self.form {
            Form::Regex(regex) if check_size(&self.text).is_err() => regex.compile().map(drop).map_err(Error::clone),
            _ => Ok(()),
        }
    }

    /// The glob as it was written.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Whether the glob matches the whole name.
    pub fn is_match(&self, name: &str) -> bool {
        match &self.form {
            Form::Everything => true,
            Form::Wildcards { globs, is_prefix } => {
                globs.iter().any(|glob| self.match_wildcards(glob.as_bytes(), name.as_bytes(), *is_prefix))
            }
            Form::Regex(regex) => regex.compile().is_ok_and(|set| set.is_match(name)),
        }
    }

    /// After a mismatch, the latest `*` takes one more byte. An earlier one could reach nothing more.
    fn match_wildcards(&self, glob: &[u8], name: &[u8], is_prefix: bool) -> bool {
        let is_wild = |at: usize| at < name.len() && !(self.has_segments && name[at] == b'/');
        let (mut in_glob, mut in_name, mut star) = (0, 0, None);
        loop {
            let advances = match glob.get(in_glob) {
                None if is_prefix || in_name == name.len() => return true,
                None => false,
                Some(b'*') => {
                    in_glob += 1;
                    star = Some((in_glob, in_name));
                    continue;
                }
                Some(b'?') => is_wild(in_name),
                Some(byte) => in_name < name.len() && name[in_name] == *byte,
            };
            (in_glob, in_name) = match &mut star {
                _ if advances => (in_glob + 1, in_name + 1),
                Some((next, end)) if is_wild(*end) => {
                    *end += 1;
                    (*next, *end)
                }
                _ => return false,
            };
        }
    }
}

/// One glob for each choice of alternatives. `None` if the glob has other syntax than `*`, `?` and a few plain braces.
fn expand_braces(glob: &str) -> Option<Vec<String>> {
    if glob.contains(['[', '\\']) || glob.contains("**") {
        return None;
    }
    let mut parts = glob.split('{');
    let mut globs = vec![parts.next().filter(|start| !start.contains('}'))?.to_owned()];
    for part in parts {
        let (inner, after) = part.split_once('}').filter(|(_, after)| !after.contains('}'))?;
        let choices = Vec::from_iter(inner.split(','));
        if choices.contains(&"") || globs.len() * choices.len() > MAX_ALTERNATIVES {
            return None;
        }
        globs = globs.iter().flat_map(|start| choices.iter().map(move |one| format!("{start}{one}{after}"))).collect();
    }
    Some(globs)
}
