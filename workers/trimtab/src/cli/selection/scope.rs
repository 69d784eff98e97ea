//! Turns the names in scope flags, in any printed form, into the scope that one target reads.

use trimtab_events::Scope;
use trimtab_events::internal::parse_printed;
use trimtab_events::internal::{glob, unescape};
use trimtab_events::names::{Naming, Pattern};
use trimtab_runtime::internal::printable;
use trimtab_runtime::internal::systems::{BOOKKEEPER, Profile};

use crate::config::ProcessConfig;
use crate::error::Usage;

/// What a command does with its scope.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// It may show more than a name stands for.
    Show,
    /// It acts or saves a plan, so a scope is never wider than its name or its flag.
    Act,
}

/// From the widest to the narrowest. `--explain` implies no level.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Flag {
    Explain,
    Tenant,
    Namespace,
    Topic,
}

/// The field of a scope that selects a name.
enum Field {
    Tenant(String),
    Namespace(String),
    Topic(String),
    Include(String),
}

pub(super) struct Resolver<'a> {
    pub(super) config: &'a ProcessConfig,
    pub(super) purpose: Purpose,
}

impl Resolver<'_> {
    /// `explains` is set if the topic of `given` is the name after `--explain`.
    pub(super) fn resolve(&self, given: &Scope, explains: bool) -> Result<Scope, Usage> {
        let mut scope = given.clone();
        let Some(naming) = self.config.system.naming else { return Ok(scope) };
        for text in &mut scope.include {
            *text = self.whole_resource(text, naming, "--include")?;
        }
        let (flag, field) = match (&given.topic, &given.namespace) {
            (Some(_), _) => (if explains { Flag::Explain } else { Flag::Topic }, &mut scope.topic),
            (None, Some(_)) => (Flag::Namespace, &mut scope.namespace),
            (None, None) => (Flag::Tenant, &mut scope.tenant),
        };
        let Some(text) = field.take() else { return Ok(scope) };
        match self.choose_field(self.whole_resource(&text, naming, "--topic")?, naming, flag)? {
            Field::Tenant(name) => scope.tenant = Some(name),
            Field::Namespace(name) => scope.namespace = Some(name),
            Field::Topic(name) => scope.topic = Some(name),
            Field::Include(name) if scope.include.is_empty() => {
                // Spares the other tenants the scan.
                let path = name.strip_prefix(Naming::Pulsar.scheme());
                scope.tenant = scope.tenant.take().or_else(|| Some(path?.split_once('/')?.0.to_owned()));
                scope.include.push(name);
            }
            // A second inclusion would widen the scope.
            Field::Include(_) => {
                return Err(Usage(format!("{} cannot be combined with --include; give only one", quote(&text))));
            }
        }
        Ok(scope)
    }

    /// A scan reads whole topics and streams, so this replaces the name of a subscriber or segment.
    fn whole_resource(&self, text: &str, naming: Naming, flag: &str) -> Result<String, Usage> {
        let Ok(pattern) = parse_printed(text) else { return Ok(text.to_owned()) };
        let is_segment = text.starts_with("segment://");
        if pattern.subscription().is_none() && !is_segment {
            return Ok(text.to_owned());
        }
        let scheme = if text.contains("://") { pattern.naming().unwrap_or(naming).scheme() } else { "" };
        let whole = format!("{scheme}{}", pattern.path());
        if self.purpose == Purpose::Show {
            return Ok(whole);
        }
        let Profile { log, subscriber, .. } = self.config.system;
        let (part, name, whole) = (if is_segment { "segment" } else { subscriber }, quote(text), quote(&whole));
        Err(Usage(format!(
            "{name} is one {part}, but this command would cover its whole {log}. For the {log} with all its {part}s, \
             use {flag} {whole}, and --exclude any {subscriber} to keep. `trimtab plan --explain {name}` only shows it"
        )))
    }

    fn choose_field(&self, text: String, naming: Naming, flag: Flag) -> Result<Field, Usage> {
        let system = self.config.system;
        // The target's own check explains an invalid name.
        if !system.accepts_name(&text) || parse_printed(&text).is_err() {
            return Ok(if flag == Flag::Namespace { Field::Namespace(text) } else { Field::Topic(text) });
        }
        let pattern = Pattern::parse_lenient(&text);
        if pattern.names_ledgers() && naming == Naming::Pulsar {
            let advice = "is a ledger; add --kind orphan if it is unreferenced, or else give the name of its topic";
            let refusal = Usage(format!("{} {advice}", quote(&text)));
            return if system == BOOKKEEPER { Ok(Field::Include(text)) } else { Err(refusal) };
        }
        let (path, has_scheme) = (Naming::split(&text).1, text.contains("://"));
        let (parent, exact) = (path.trim_end_matches('/'), format!("{}{path}", naming.scheme()));
        // `--topic acme/orders/$UNSET` must not select a namespace.
        let require = |level: Flag, working: &str, field: Field| {
            if self.purpose == Purpose::Show || flag <= level {
                return Ok(field);
            }
            let (name, parent) = (quote(&text), quote(parent));
            Err(Usage(format!("{name} covers more than its flag implies; to select all of it, use {working} {parent}")))
        };
        let explores = flag == Flag::Explain && self.purpose == Purpose::Show;
        match (naming, parent.split('/').count()) {
            _ if explores && !has_scheme && path.contains('*') => Ok(Field::Include(pattern.full_path_glob(naming))),
            (Naming::Pulsar, 1) => require(Flag::Tenant, "--tenant", Field::Tenant(parent.to_owned())),
            (Naming::Pulsar, 2) => require(Flag::Namespace, "--namespace", Field::Namespace(text.clone())),
            // The namespace of a topic from before Pulsar 2.0 has three segments.
            (Naming::Pulsar, 4..) if self.purpose == Purpose::Show => Ok(Field::Include(exact)),
            (Naming::JetStream, 1) if flag == Flag::Tenant || pattern.naming().is_some() || parent != path => {
                require(Flag::Namespace, "--tenant", Field::Tenant(unescape(parent).into_owned()))
            }
            (Naming::JetStream, 1) if flag == Flag::Topic => {
                Ok(Field::Topic(format!("{}*/{}", naming.scheme(), unescape(path))))
            }
            // An account or a stream.
            (Naming::JetStream, 1) => Ok(Field::Include(format!("{{{0}/*,*/{0}}}", glob::escape(&unescape(path))))),
            (Naming::JetStream, _) if flag == Flag::Namespace => Ok(Field::Namespace(unescape(&text).into_owned())),
            (Naming::JetStream, _) => Ok(Field::Topic(unescape(&text).into_owned())),
            // The target's own check refuses another region.
            (Naming::Hedwig, _) if parent.split('/').next() != Some(&self.config.hedwig.region) => {
                Ok(Field::Topic(text))
            }
            (Naming::Hedwig, 1) => require(Flag::Namespace, "--namespace", Field::Include(format!("{parent}/**"))),
            // A plan groups topics with a slash by their first segment.
            (Naming::Hedwig, 2) if flag == Flag::Namespace || (explores && !has_scheme) => {
                Ok(Field::Include(format!("{{{0},{0}/**}}", glob::escape(&unescape(parent)))))
            }
            // These topics can also contain a backslash, and an inclusion matches both readings.
            _ if unescape(path) != path => Ok(Field::Include(exact)),
            _ => Ok(Field::Topic(text)),
        }
    }
}

/// A name as a shell argument.
fn quote(name: &str) -> String {
    format!("'{}'", printable(name).replace('\'', r"'\''"))
}
