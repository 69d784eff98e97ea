//! The `include` and `exclude` lists of a scope, for every target.

mod inclusion;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use trimtab_events::Scope;
use trimtab_events::names::{Pattern, PatternSet};

use self::inclusion::Inclusion;

/// The inclusions and exclusions that have matched a resource of one inventory.
#[derive(Debug, Clone, Default)]
pub struct FilterMatches(Arc<Mutex<BTreeSet<String>>>);

impl FilterMatches {
    fn insert(&self, text: &str) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(text.to_owned());
    }

    /// The inclusions and exclusions of `scope` that have matched.
    pub fn of(&self, scope: &Scope) -> Vec<String> {
        let matched = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        scope.include.iter().chain(&scope.exclude).filter(|text| matched.contains(*text)).cloned().collect()
    }
}

/// An exclusion covers everything below its name. An inclusion selects data for deletion, so it matches more strictly.
#[derive(Debug, Clone)]
pub struct NameFilter {
    include: Vec<Inclusion>,
    exclude: PatternSet<()>,
    /// Records the patterns that have matched.
    pub matches: FilterMatches,
}

impl NameFilter {
    /// Compiles the inclusions and exclusions of a scope.
    ///
    /// # Errors
    /// A message that names the invalid pattern.
    pub fn new(scope: &Scope) -> Result<NameFilter, String> {
        let include = scope.include.iter().map(|text| Inclusion::parse(text)).collect::<Result<_, _>>();
        let include = include.map_err(|e| e.to_string())?;
        let exclude: Result<_, _> =
            scope.exclude.iter().map(|text| Pattern::parse(text).map(|one| (one, ()))).collect();
        let exclude = PatternSet::new(exclude.map_err(|e| e.to_string())?).map_err(|e| e.to_string())?;
        Ok(NameFilter { include, exclude, matches: FilterMatches::default() })
    }

    /// Whether the scope has no inclusions or exclusions.
    pub fn is_empty(&self) -> bool {
        self.include.is_empty() && self.exclude.entries().is_empty()
    }

    /// Whether a topic or stream is read. The policy enforces exclusions of single subscriptions and ledgers.
    pub fn admits(&self, subject: &str) -> bool {
        self.apply_exclusions(subject, self.include.is_empty() || self.includes(subject))
    }

    pub(crate) fn includes(&self, subject: &str) -> bool {
        let selecting = self.include.iter().filter(|one| one.selects(subject));
        selecting.inspect(|one| self.matches.insert(one.pattern.text())).count() > 0
    }

    pub(crate) fn apply_exclusions(&self, subject: &str, mut admitted: bool) -> bool {
        for (pattern, ()) in self.exclude.matching(subject, &[]) {
            if pattern.subscription().is_none() {
                self.matches.insert(pattern.text());
                admitted = false;
            }
        }
        admitted
    }
}
