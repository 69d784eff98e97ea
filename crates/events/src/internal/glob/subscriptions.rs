//! Narrows the rules or patterns for the same topics to those that can apply to a subscription.

use std::sync::OnceLock;

use super::{GlobIndex, Matcher, check_size};

/// Fewer are compared faster than they are indexed.
const MIN_INDEXED: usize = 8;

/// Positions in another list, each for all subscriptions or for those that match a name or glob.
#[derive(Debug, Clone, Default)]
pub struct SubscriptionIndex {
    unrestricted: Vec<usize>,
    restricted: Vec<(String, usize)>,
    globs: OnceLock<GlobIndex>,
}

/// A name with escapes has other spellings, which a search for literal text would miss.
fn has_one_spelling(name: &str) -> bool {
    !name.contains(['%', '\\'])
}

impl SubscriptionIndex {
    /// Adds a position. Without `subscription`, it applies to the topic and all its subscriptions.
    pub fn add(&mut self, subscription: Option<&str>, at: usize) {
        self.globs.take();
        match subscription {
            Some(text) => self.restricted.push((text.to_owned(), at)),
            None => self.unrestricted.push(at),
        }
    }

    /// Every position, in no order.
    pub fn all(&self) -> impl Iterator<Item = usize> {
        self.unrestricted.iter().chain(self.restricted.iter().map(|(_, at)| at)).copied()
    }

    /// Appends at least the positions that apply to the topic itself or to one of `names`, in no order.
    pub fn collect(&self, names: &[&str], found: &mut Vec<usize>) {
        if !names.iter().all(|name| self.restricted.len() >= MIN_INDEXED && has_one_spelling(name)) {
            return found.extend(self.all());
        }
        found.extend(&self.unrestricted);
        for name in names {
            found.extend(self.globs.get_or_init(|| self.index()).candidates(name).map(|(_, at)| at));
        }
    }

    fn index(&self) -> GlobIndex {
        let compile = |text: &str| {
            let glob = (has_one_spelling(text) && check_size(text).is_ok()).then(|| Matcher::new(text, false).ok());
            glob.flatten().unwrap_or_else(|| Matcher::new("*", false).expect("a star is a valid glob"))
        };
        self.restricted.iter().map(|(text, at)| (compile(text), *at)).collect()
    }
}
