//! Parses one resource name or glob.

use percent_encoding::percent_decode_str;

use super::{Naming, unescape};
use crate::internal::glob::{Matcher, check_size, escape};

const GLOB_SYNTAX: [char; 8] = ['*', '?', '[', ']', '{', '}', ',', '\\'];
const SUBSCRIPTION_KEYS: [&str; 3] = ["?subscription=", "?consumer=", "?subscriber="];
/// The scheme of a part of a scalable Pulsar topic. Such a name stands for its topic.
pub(super) const SEGMENT: &str = "segment://";
const LEDGER: &str = "ledger/";
const EXAMPLES: &str = "acme/orders, persistent://acme/orders/paid?subscription=billing, 'jetstream://$G/ORDERS', \
                        hedwig://region/topic, kafka://topic or ledger/42";

/// A malformed resource name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NameError {
    text: String,
    cause: String,
}

impl NameError {
    pub(super) fn new(text: &str, cause: impl ToString) -> NameError {
        NameError { text: text.to_owned(), cause: cause.to_string() }
    }
}

impl std::fmt::Display for NameError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{:?} is not a valid resource name: {}; write a name or glob such as {EXAMPLES}",
            self.text, self.cause
        )
    }
}

impl std::error::Error for NameError {}

/// A name or glob that covers a resource and everything below it.
///
/// Names may contain glob characters, so a pattern matches both literally and as a glob.
#[derive(Debug, Clone)]
pub struct Pattern {
    text: String,
    naming: Option<Naming>,
    path: String,
    pub(super) glob: Option<Matcher>,
    subscription: Option<(String, Option<Matcher>)>,
}

/// Parses a name, and refuses only what no printed name looks like.
pub fn parse_printed(text: &str) -> Result<Pattern, NameError> {
    check_size(text).map_err(|e| NameError::new(&format!("{text:.40}…"), e))?;
    let pattern = Pattern::parse_lenient(text);
    let path = pattern.path.as_str();
    if path.split_once("://").is_some_and(|(scheme, _)| !scheme.contains('/')) {
        return Err(NameError::new(text, "the scheme is unknown"));
    }
    if Naming::ALL.iter().any(|naming| path.starts_with(naming.scheme().trim_end_matches('/'))) {
        return Err(NameError::new(text, "the scheme must end in ://"));
    }
    if path.split('/').take(3).any(str::is_empty) {
        return Err(NameError::new(text, "a segment is empty (in a shell, put names with $ in single quotes)"));
    }
    Ok(pattern)
}

impl Pattern {
    /// Parses a name or glob, with or without its scheme.
    ///
    /// # Errors
    /// If the scheme is unknown, a segment is empty or the glob is invalid.
    pub fn parse(text: &str) -> Result<Pattern, NameError> {
        let pattern = parse_printed(text)?;
        let path = pattern.path.as_str();
        if !path.contains('{')
            && path.split_once(',').is_some_and(|(one, rest)| !one.contains('/') || rest.contains('/'))
        {
            return Err(NameError::new(text, "give several names separately (use ? for a comma within a name)"));
        }
        if pattern.subscription() == Some("") {
            return Err(NameError::new(text, "the subscription is empty"));
        }
        if pattern.naming == Some(Naming::Kafka) && !pattern.can_name_kafka_partitions() {
            return Err(NameError::new(
                text,
                "a Kafka name is a topic, optionally followed by / and a partition number",
            ));
        }
        // A full name copied from a plan is valid even if it is not a valid glob.
        if pattern.naming.is_none() {
            Matcher::new(path, true).map_err(|e| {
                let exact = text.replacen(path, &escape(path), 1);
                NameError::new(text, format!("invalid glob ({}); for exactly this name, use '{exact}'", e.kind()))
            })?;
        }
        Ok(pattern)
    }

    /// Like [`Pattern::parse`], and also refuses legal names that are almost certainly typing mistakes.
    ///
    /// # Errors
    /// Also if a parameter is unknown, a ledger ID is not a number or a stream name has too many segments.
    pub fn parse_strict(text: &str) -> Result<Pattern, NameError> {
        let pattern = Pattern::parse(text)?;
        let path = pattern.path.as_str();
        if path.rsplit_once('?').is_some_and(|(_, query)| query.contains('=')) {
            return Err(NameError::new(
                text,
                "the parameter must be subscription, consumer or subscriber (use ? for an = within a name)",
            ));
        }
        if pattern.naming.is_none() && path.starts_with(LEDGER) && pattern.glob.is_none() && !pattern.names_ledgers() {
            return Err(NameError::new(text, "a ledger ID is a number (for a tenant called ledger, add the scheme)"));
        }
        if pattern.naming.is_none() && path.split('/').next().is_some_and(|top| top.contains(char::is_whitespace)) {
            return Err(NameError::new(
                text,
                "the first segment contains a space (if that is intended, add the scheme)",
            ));
        }
        if pattern.naming == Some(Naming::JetStream) && !path.contains('{') && path.split('/').count() > 2 {
            return Err(NameError::new(text, "a JetStream name has an account, a stream and a consumer at most"));
        }
        Ok(pattern)
    }

    /// Parses without validation, for names that are already stored. A malformed name matches only itself.
    pub fn parse_lenient(text: &str) -> Pattern {
        let (mut naming, rest) = Naming::split(text.trim());
        let query = SUBSCRIPTION_KEYS.iter().find_map(|key| rest.rsplit_once(key));
        let (path, mut subscription) = query.map_or((rest, None), |(path, name)| (path, Some(name)));
        let mut path = path.trim_end_matches('/').trim_end_matches("/**");
        if let Some((topic, _)) = path.strip_prefix(SEGMENT).and_then(|segment| segment.rsplit_once('/')) {
            (naming, path) = (Some(Naming::Pulsar), topic);
        }
        if naming == Some(Naming::JetStream)
            && subscription.is_none()
            && path.matches('/').count() == 2
            && !path.contains('{')
            && !path.contains("**")
            && let Some((stream, consumer)) = path.rsplit_once('/')
        {
            (path, subscription) = (stream, Some(consumer));
        }
        let glob = compile(path, true);
        let pattern = Pattern { text: text.to_owned(), naming, path: path.to_owned(), glob, subscription: None };
        match subscription {
            Some(name) => pattern.with_subscription(name),
            None => pattern,
        }
    }

    /// Restricts the pattern to the subscriptions that match a name or glob.
    #[must_use]
    pub fn with_subscription(self, name: &str) -> Pattern {
        // A stored protection that cannot be compiled keeps every subscription. Rules and new names are refused earlier.
        let glob = compile(if check_size(name).is_ok() { name } else { "*" }, false);
        Pattern { subscription: Some((name.to_owned(), glob)), ..self }
    }

    /// The pattern as it was written.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The system, if the pattern shows one.
    pub fn naming(&self) -> Option<Naming> {
        self.naming
    }

    /// The pattern without scheme and subscription.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// The subscription name or glob, if the pattern covers only subscriptions.
    pub fn subscription(&self) -> Option<&str> {
        self.subscription.as_ref().map(|(name, _)| name.as_str())
    }

    /// Whether the pattern, on a topic that it matches, covers this subscription, or the topic itself for `None`.
    pub fn covers_subscription(&self, subscription: Option<&str>) -> bool {
        let Some((wanted, glob)) = &self.subscription else { return true };
        subscription.is_some_and(|name| {
            name == wanted
                || decode(name) == decode(wanted)
                || name == decode(wanted)
                || unescape(name) == unescape(wanted)
                || glob.as_ref().is_some_and(|glob| glob.is_match(name))
        })
    }

    /// Whether the pattern names ledgers by ID, as `ledger/42` and `ledger/4*` do.
    pub fn names_ledgers(&self) -> bool {
        let ids = self.path.strip_prefix(LEDGER).filter(|_| self.naming.is_none()).unwrap_or_default();
        ids.contains(|c: char| c.is_ascii_digit())
            && ids.chars().all(|c| c.is_ascii_digit() || c == '-' || GLOB_SYNTAX.contains(&c))
    }

    fn can_name_kafka_partitions(&self) -> bool {
        let (topic, partition) = self.path.split_once('/').unwrap_or((&self.path, ""));
        let is_syntax = |c: char| GLOB_SYNTAX.contains(&c) || "-!".contains(c);
        self.subscription.is_none()
            && topic.chars().all(|c| c.is_ascii_alphanumeric() || "._".contains(c) || is_syntax(c))
            && partition.chars().all(|c| c.is_ascii_digit() || is_syntax(c))
            && Matcher::new(&self.path, true).is_ok()
    }

    /// Whether two patterns are spellings of the same name.
    pub fn is_same_name(&self, other: &Pattern) -> bool {
        self.naming.zip(other.naming).is_none_or(|(one, other)| one == other)
            && (self.literals().contains(&other.path) || other.literals().contains(&self.path))
            && self.subscription().map(decode) == other.subscription().map(decode)
    }

    /// The equivalent glob over full topic paths, the only form that selects resources for deletion.
    pub fn full_path_glob(&self, naming: Naming) -> String {
        let is_parent = self.path.split('/').count() < naming.levels().len() && !self.path.contains("**");
        if is_parent { format!("{}/**", self.path) } else { self.path.clone() }
    }

    /// The paths that the pattern matches literally.
    pub(super) fn literals(&self) -> Vec<String> {
        let mut paths = vec![self.path.clone()];
        if self.subscription.is_none() {
            // Trimming must not lose a real name that ends in a space or a slash.
            paths.push(Naming::split(&self.text).1.to_owned());
        }
        if !Naming::split(&self.text).1.contains('/') {
            let parents = Naming::ALL.into_iter().filter_map(Naming::default_parent);
            paths.extend(parents.map(|parent| format!("{parent}/{}", self.path)));
        }
        paths.dedup();
        if self.text.contains('\\') {
            paths.extend(Vec::from_iter(paths.iter().map(|path| unescape(path).into_owned())));
        }
        paths
    }
}

fn compile(text: &str, has_segments: bool) -> Option<Matcher> {
    text.contains(GLOB_SYNTAX).then(|| Matcher::new(text, has_segments).ok())?
}

pub(super) fn decode(text: &str) -> std::borrow::Cow<'_, str> {
    percent_decode_str(text).decode_utf8_lossy()
}
