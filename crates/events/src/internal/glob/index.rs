//! Finds the few globs that can match a name, by searching the name for the rarest literal text of each.
//!
//! A `GlobSet` joins its globs into one regular expression, whose cost per name grows with their number.

use std::collections::HashMap;
use std::sync::OnceLock;

use aho_corasick::AhoCorasick;

use super::Matcher;

/// Globs, each with the position of its owner in another list.
#[derive(Debug, Clone, Default)]
pub struct GlobIndex {
    globs: Vec<(Matcher, usize)>,
    /// Built for the first name, because most policies are compiled only to validate them.
    literals: OnceLock<Literals>,
}

impl FromIterator<(Matcher, usize)> for GlobIndex {
    fn from_iter<I: IntoIterator<Item = (Matcher, usize)>>(globs: I) -> GlobIndex {
        GlobIndex { globs: globs.into_iter().collect(), literals: OnceLock::new() }
    }
}

impl GlobIndex {
    /// In the order given, at least the globs that match a part of `name` or are written in it.
    pub fn candidates<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a (Matcher, usize)> + use<'a> {
        let literals = self.literals.get_or_init(|| Literals::of(&self.globs));
        let mut found = literals.unindexed.clone();
        if let Some(searcher) = &literals.searcher {
            for hit in searcher.find_overlapping_iter(name) {
                found.push(literals.owners[hit.pattern().as_usize()]);
            }
            found.sort_unstable();
            found.dedup();
        }
        found.into_iter().map(|at| &self.globs[at])
    }
}

#[derive(Debug, Clone)]
struct Literals {
    searcher: Option<AhoCorasick>,
    /// The glob of each literal in `searcher`.
    owners: Vec<usize>,
    /// The globs that are tried on every name.
    unindexed: Vec<usize>,
}

impl Literals {
    fn of(globs: &[(Matcher, usize)]) -> Literals {
        let required = Vec::from_iter(globs.iter().map(|(glob, _)| required_literals(glob.text())));
        let mut uses = HashMap::<&str, usize>::new();
        required.iter().flatten().flatten().for_each(|literal| *uses.entry(literal).or_default() += 1);
        let cost = |choice: &&Vec<&str>| choice.iter().map(|one| (uses[one], usize::MAX - one.len())).max();
        let (mut literals, mut owners, mut unindexed) = (Vec::<&str>::new(), Vec::new(), Vec::new());
        for (at, choices) in required.iter().enumerate() {
            match choices.iter().min_by_key(cost) {
                Some(choice) => literals.extend(choice),
                None => unindexed.push(at),
            }
            owners.resize(literals.len(), at);
        }
        let searcher = if literals.is_empty() { None } else { AhoCorasick::new(literals).ok() };
        if searcher.is_none() {
            unindexed = (0..globs.len()).collect();
        }
        Literals { searcher, owners, unindexed }
    }
}

/// A name that matches the glob contains one literal of each list.
fn required_literals(glob: &str) -> Vec<Vec<&str>> {
    let (mut required, mut rest) = (Vec::new(), glob);
    loop {
        let (plain, special) = rest.split_at(rest.find(['{', '[', '\\']).unwrap_or(rest.len()));
        required.extend(literal_runs(plain).map(|run| vec![run]));
        let braces = special.strip_prefix('{').and_then(|inner| inner.split_once('}'));
        if let Some((inner, after)) = braces.filter(|(inner, _)| !inner.contains(['{', '[', '\\'])) {
            let longest = inner.split(',').map(|one| literal_runs(one).max_by_key(|run| run.len()));
            required.extend(longest.collect::<Option<Vec<_>>>());
            rest = after;
        } else if let Some(after) = skip_character(special) {
            rest = after;
        } else {
            // Skips nested braces and unusual classes, and what lies between them.
            let Some((_, after)) = special.rsplit_once(['}', ']', '\\']) else { return required };
            rest = after;
        }
    }
}

/// The text after a leading escape or plain class.
fn skip_character(text: &str) -> Option<&str> {
    if let Some(escaped) = text.strip_prefix('\\') {
        return escaped.get(1..);
    }
    let (class, after) = text.strip_prefix('[')?.split_once(']')?;
    (!matches!(class, "" | "!" | "^") && !class.contains('[')).then_some(after)
}

/// The slash of `**/` is optional, so no run starts with one after `**`.
fn literal_runs(text: &str) -> impl Iterator<Item = &str> {
    text.split("**/").flat_map(|part| part.split(['*', '?'])).filter(|run| !run.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_compared_with_one_of_many_globs() {
        for form in
            ["acme/nN/orders", "acme/nN/*", "acme/nN/**", "*/nN/ord*s", "**/nN/*", "acme/{nN,mN}/*", "[ab]*/nN/[o]*"]
        {
            let glob = |at| (Matcher::new(&form.replace('N', &format!("{at:03}")), true).unwrap(), at);
            let index: GlobIndex = (0..200).map(glob).collect();
            assert_eq!(Vec::from_iter(index.candidates("acme/n017/orders").map(|(_, at)| *at)), [17], "{form}");
        }
    }
}
