//! Matches globs, and refuses those on which `globset` would panic or overflow the stack.

mod index;
mod matcher;
mod subscriptions;
mod wildcards;

use globset::{GlobBuilder, GlobSet};

pub use self::index::GlobIndex;
pub use self::matcher::Matcher;
pub use self::subscriptions::SubscriptionIndex;

const MAX_BYTES: usize = 64 * 1024;
const MAX_DEPTH: usize = 32;
/// A shorter glob is far below the size limit of a regular expression.
const ALWAYS_FITS: usize = 1024;

/// A glob is too large to compile.
#[derive(Debug, thiserror::Error)]
#[error("a glob is too large or complex (at most 64 KiB and {MAX_DEPTH} nested braces); split it into several")]
pub struct GlobTooLarge;

/// The glob that matches only this name.
pub fn escape(name: &str) -> String {
    name.chars().flat_map(|c| "*?[]{},\\".contains(c).then_some('\\').into_iter().chain([c])).collect()
}

/// Call this before compiling a glob. It does not check the syntax.
pub fn check_size(text: &str) -> Result<(), GlobTooLarge> {
    let mut depth = 0_usize;
    let is_too_deep = |byte| {
        depth = (depth + usize::from(byte == b'{')).saturating_sub(usize::from(byte == b'}'));
        depth > MAX_DEPTH
    };
    if text.len() > MAX_BYTES || text.bytes().any(is_too_deep) {
        return Err(GlobTooLarge);
    }
    if text.len() < ALWAYS_FITS && text.matches('{').count() <= MAX_DEPTH {
        return Ok(());
    }
    // Unlike a matcher, a set returns an error. The wildcards make it compile a regular expression, as a matcher does.
    match GlobBuilder::new(&format!("?/{text}/?")).literal_separator(true).build() {
        Ok(probe) => GlobSet::new([probe]).map(drop).map_err(|_| GlobTooLarge),
        Err(_) => Ok(()),
    }
}
