//! What the operator has allowed for loads of Pulsar topics.

use std::collections::BTreeSet;

use trimtab_events::internal::glob::GlobIndex;
use trimtab_events::names::Pattern;

use crate::compiled::Globs;
use crate::{Policy, PolicyError, Rule};

/// A rule's `allow_namespace_load`.
#[derive(Debug, Clone)]
pub struct Consent {
    pub(crate) rule: Rule,
    /// Globs over `tenant/namespace`.
    namespaces: Globs,
}

impl Consent {
    /// Consents for the namespaces that `rule` matches.
    ///
    /// # Errors
    /// If the rule does not name whole namespaces.
    pub fn new(rule: &Rule) -> Result<Consent, PolicyError> {
        let refuse = |fix: &str| {
            let why = "allow_namespace_load lets brokers load every topic of a namespace";
            PolicyError(format!("rule {}: {why}, so {fix}", rule.name))
        };
        if !rule.subscriptions.is_empty() {
            return Err(refuse("it cannot be limited by subscription; move it to a rule of its own"));
        }
        if rule.topics.is_empty() {
            return Err(refuse(r#"it needs match; write match = ["tenant/namespace/*"], or ["**"] for all"#));
        }
        let glob = |text: &String| {
            namespace_glob(text).ok_or_else(|| {
                let whole = suggest_glob(text);
                refuse(&format!("it cannot be given for {text:?}; put it in a rule with match = [{whole:?}]"))
            })
        };
        let globs = rule.topics.iter().map(glob).collect::<Result<Vec<_>, _>>()?;
        let namespaces = Globs::new(&globs).map_err(|e| PolicyError(format!("rule {}: {e}", rule.name)))?;
        Ok(Consent { rule: rule.clone(), namespaces })
    }
}

/// The namespaces of a glob over topics, if it matches all their topics.
fn namespace_glob(text: &str) -> Option<String> {
    match text.split('/').collect::<Vec<_>>()[..] {
        ["", ..] | [_, "", ..] => None,
        ["**"] => Some("*/*".to_owned()),
        [tenant, "**"] => Some(format!("{tenant}/*")),
        [tenant, namespace, "*" | "**"] => Some(format!("{tenant}/{namespace}")),
        _ => None,
    }
}

fn suggest_glob(text: &str) -> String {
    let pattern = Pattern::parse_lenient(text);
    let mut parts = pattern.path().split('/').filter(|part| !part.is_empty());
    format!("{}/{}/*", parts.next().unwrap_or("tenant"), parts.next().unwrap_or("*"))
}

/// The configuration of loads.
#[derive(Debug, Clone, Default)]
pub struct LoadSettings {
    /// The rules with `allow_namespace_load`. Their order does not matter.
    pub consents: Vec<Consent>,
    /// `pulsar.harmless_settings`.
    pub harmless: BTreeSet<String>,
    /// `pulsar.assume_no_shadow_topics`.
    pub assumes_no_shadows: bool,
}

impl LoadSettings {
    pub(crate) fn index_consents(&self) -> GlobIndex {
        Globs::index(self.consents.iter().map(|consent| &consent.namespaces))
    }

    /// The input of the policy hash, or `None` if nothing is set.
    pub(crate) fn fingerprint(&self) -> Option<String> {
        let mut words: Vec<&str> = self.harmless.iter().map(String::as_str).collect();
        words.extend(self.assumes_no_shadows.then_some("no shadow topics"));
        for Consent { rule, .. } in &self.consents {
            words.extend(["\n", rule.target.as_deref().unwrap_or("*")]);
            words.extend(rule.topics.iter().map(String::as_str));
        }
        (!words.is_empty()).then(|| words.join("\0"))
    }
}

impl Policy {
    /// Whether a rule lets brokers load all topics of `tenant/namespace`.
    pub(crate) fn consents_to_load(&self, target: &str, namespace: &str) -> bool {
        let mut candidates = self.consent_globs.candidates(namespace);
        candidates.any(|(glob, at)| self.load.consents[*at].rule.is_for(target) && glob.is_match(namespace))
    }

    /// Whether the operator has declared an unclassified policy field or broker setting harmless.
    pub(crate) fn is_harmless(&self, name: &str) -> bool {
        self.load.harmless.contains(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PolicyConfig;
    use crate::internal::with_load_settings;

    #[test]
    fn consent_covers_only_its_namespaces_and_target() {
        let all = ["a/b", "a/bb", "c/b"];
        for (glob, covered) in [("a/b/*", 1), ("a/{b,x}/**", 1), ("a/b*/*", 2), ("a/**", 2), ("**", 3)] {
            let rule = Rule { topics: vec![glob.to_owned()], target: Some("east".to_owned()), ..Rule::default() };
            let settings = LoadSettings { consents: vec![Consent::new(&rule).unwrap()], ..LoadSettings::default() };
            let policy = with_load_settings(Policy::new(PolicyConfig::default(), "").unwrap(), settings);
            let found = Vec::from_iter(all.into_iter().filter(|name| policy.consents_to_load("east", name)));
            assert_eq!(found, all[..covered], "{glob}");
            assert!(!policy.consents_to_load("west", "a/b"));
        }
    }
}
