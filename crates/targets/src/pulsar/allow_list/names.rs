//! The lists of classified names.
//!
//! A list has words separated by white space, and comment lines that start with `#`. `name` allows any value,
//! `name=value` allows that value, and `prefix*` allows all names with the prefix. A name that is not set is allowed.

use std::collections::HashMap;
use std::sync::LazyLock;

/// The fields of `Policies` and `LocalPolicies`.
pub static NAMESPACE: LazyLock<Names> = LazyLock::new(|| Names::parse(include_str!("namespace.txt")));
/// The fields of `TopicPolicies`.
pub static TOPIC: LazyLock<Names> = LazyLock::new(|| Names::parse(include_str!("topic.txt")));
/// The settings of a broker.
pub static BROKER: LazyLock<Names> = LazyLock::new(|| Names::parse(include_str!("broker.txt")));

/// The classified names of one level.
#[derive(Debug, Default)]
pub struct Names {
    /// The allowed values of each name. An empty list allows all.
    values: HashMap<&'static str, Vec<&'static str>>,
    prefixes: Vec<&'static str>,
}

impl Names {
    fn parse(list: &'static str) -> Names {
        let mut names = Names::default();
        for word in list.lines().filter(|line| !line.starts_with('#')).flat_map(str::split_whitespace) {
            let (name, value) = word.split_once('=').map_or((word, None), |(name, value)| (name, Some(value)));
            match name.strip_suffix('*') {
                Some(prefix) => names.prefixes.push(prefix),
                None => names.values.entry(name).or_default().extend(value),
            }
        }
        names
    }

    /// Whether the list classifies this name.
    pub fn contains(&self, name: &str) -> bool {
        self.values.contains_key(name) || self.prefixes.iter().any(|prefix| name.starts_with(prefix))
    }

    pub(super) fn allows(&self, name: &str, value: &impl ToString) -> bool {
        match self.values.get(name) {
            Some(values) => values.is_empty() || values.contains(&value.to_string().as_str()),
            None => self.contains(name),
        }
    }
}
