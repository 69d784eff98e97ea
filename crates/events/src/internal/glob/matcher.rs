//! Matches one glob. Compiling a regular expression costs more than deciding a topic, so the usual globs have none.

use std::sync::{Arc, OnceLock};

use globset::{Error, Glob, GlobBuilder, GlobSet};

use super::check_size;
use super::wildcards::Wildcards;

/// A valid glob, with the meaning that `globset` gives it.
#[derive(Debug, Clone)]
pub struct Matcher {
    text: String,
    form: Form,
}

#[derive(Debug, Clone)]
enum Form {
    Wildcards(Wildcards),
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
        let form = if let Some(wildcards) = Wildcards::parse(text, has_segments) {
            Form::Wildcards(wildcards)
        } else {
            let glob = GlobBuilder::new(text).literal_separator(has_segments).build()?;
            Form::Regex(Arc::new(LazyRegex { glob, compiled: OnceLock::new() }))
        };
        Ok(Matcher { text: text.to_owned(), form })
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
            Form::Wildcards(wildcards) => wildcards.is_match(name),
            Form::Regex(regex) => regex.compile().is_ok_and(|set| set.is_match(name)),
        }
    }
}
