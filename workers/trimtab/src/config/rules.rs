//! The `[[rules]]` entries, and their compilation into a policy.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trimtab_events::internal::input::Input;
use trimtab_policy::internal::{Consent, LoadSettings, with_load_settings};
use trimtab_policy::{Action, OrphanRules, Policy, PolicyConfig, Protect, Rule, Trust};
use trimtab_runtime::internal::systems::{BOOKKEEPER, PULSAR};
use trimtab_runtime::values::field;
use trimtab_targets::pulsar::topic_policies_file;

use super::validate::Invalid;
use super::{ConfigError, ProcessConfig, parse_bytes, schema};

/// One entry of `[[rules]]`, before it is compiled.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct RuleSettings {
    /// Name of the rule in reasons. Defaults to its position, such as `rule 1`.
    pub(crate) name: String,
    /// Globs over `tenant/namespace/topic`. `*` matches within one part and `**` across parts. An empty list matches
    /// every topic.
    #[serde(rename = "match")]
    #[schemars(extend("x-example" = "[\"acme/orders/*\"]"))]
    pub(crate) topics: Vec<String>,
    /// Apply the rule only to the target with this name.
    pub(crate) target: Option<String>,
    /// `reclaim` (or `consume`) trims topics and acknowledges the backlog of stale subscribers. `delete` trims topics
    /// and deletes stale subscribers. `report` lists what could be reclaimed without executing anything. `keep` keeps
    /// everything.
    #[schemars(with = "schema::Choice<Action>")]
    pub(crate) action: Action,
    /// Protects everything that the rule matches.
    #[schemars(extend("x-example" = "{ by = \"legal\" }"))]
    pub(crate) protect: Option<ProtectText>,
    /// Keep each ledger for at least this long after it was closed, regardless of the target's retention.
    #[serde(with = "field::optional_duration")]
    #[schemars(with = "schema::Duration")]
    pub(crate) retention: Option<Duration>,
    /// Keep at least this much data per topic, regardless of the target's retention.
    #[schemars(with = "schema::Size")]
    pub(crate) size: Option<String>,
    /// Expire messages older than this, at least 1 s. Requires `override` if the target has a longer TTL or none.
    #[serde(with = "field::optional_duration")]
    #[schemars(with = "schema::Duration")]
    pub(crate) ttl: Option<Duration>,
    /// Allow `ttl` and `stale_after` to discard data that the target's own policies would keep.
    #[serde(rename = "override")]
    pub(crate) overrides: bool,
    /// Skip topics and subscribers that would free less than this.
    #[schemars(with = "schema::Size")]
    pub(crate) min_reclaim: Option<String>,
    /// Globs over subscription names. If set, the rule applies to these subscribers of the matched topics instead of to
    /// the topics.
    pub(crate) subscription: Vec<String>,
    /// A subscriber with no activity for longer than this is stale. If neither this key nor the target's own policies
    /// set an expiration, no subscriber is stale.
    #[serde(with = "field::optional_duration")]
    #[schemars(with = "schema::Duration")]
    pub(crate) stale_after: Option<Duration>,
    /// Number of scans that must observe a subscriber unchanged before it is stale.
    pub(crate) sightings: Option<u32>,
    /// How inactivity is measured. `history` uses the observations of trimtab's own scans. `field` uses the timestamps
    /// that the system stores, which can be wrong in both directions.
    #[schemars(with = "schema::Choice<Trust>")]
    pub(crate) trust: Trust,
    /// Grace period between the notice about a stale subscriber and the action. `0s` executes the action without a
    /// notice.
    #[serde(with = "field::optional_duration")]
    #[schemars(with = "schema::Duration")]
    pub(crate) grace: Option<Duration>,
    /// Allow actions that the server executes even if the subscriber has just reconnected; otherwise they are only
    /// reported. This applies to all actions on JetStream consumers.
    pub(crate) allow_unguarded: bool,
    /// Pulsar: accept that brokers in all clusters of the matched namespaces may load all their topics and apply their
    /// own policies. Without it, a replicated namespace is only reported. `match` must cover whole namespaces.
    pub(crate) allow_namespace_load: bool,
}

/// The `protect` table of a rule.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ProtectText {
    /// The person or team that requested the protection.
    pub by: String,
    /// When the protection ends. If unset, it does not expire.
    #[serde(default, deserialize_with = "field::until")]
    #[schemars(with = "schema::Time")]
    pub until: Option<jiff::Timestamp>,
}

impl RuleSettings {
    /// Whether `allow_namespace_load` is the rule's only setting. Such a rule is never selected for a topic.
    pub(crate) fn only_consents(&self) -> bool {
        let is_bare = |rule| Rule { name: String::new(), topics: Vec::new(), target: None, ..rule } == Rule::default();
        self.allow_namespace_load && self.compile(0).is_ok_and(is_bare)
    }

    pub(super) fn compile(&self, index: usize) -> Result<Rule, Invalid> {
        // Rules count whole seconds, so 500 ms is zero too.
        if self.ttl.is_some_and(|ttl| ttl.as_secs() == 0) {
            let why = "is below 1 s, which is ambiguous: Pulsar and NATS read 0 as no TTL. To keep the messages, write \
                       action = \"keep\" instead; to expire all of them, write ttl = \"1s\"";
            return Err(Invalid::of(format!("rules[{index}].ttl"), why));
        }
        let seconds = |d: Option<Duration>| d.map(whole_seconds);
        let name = if self.name.is_empty() { format!("rules[{index}]") } else { self.name.clone() };
        let bytes = |field: &str, text: &Option<String>| {
            let parse = |text: &String| {
                parse_bytes(text).map_err(|why| {
                    Invalid::at(format!("rules[{index}].{field}"), format!("rule {name}: {field}: {why}"))
                })
            };
            text.as_ref().map(parse).transpose()
        };
        Ok(Rule {
            topics: self.topics.clone(),
            target: self.target.clone(),
            action: self.action,
            protect: self.protect.as_ref().map(|protect| Protect {
                by: protect.by.clone(),
                until_ms: protect.until.map(|until| until.as_millisecond()),
            }),
            retention_s: seconds(self.retention),
            retention_bytes: bytes("size", &self.size)?,
            ttl_s: seconds(self.ttl),
            overrides: self.overrides,
            min_reclaim_bytes: bytes("min_reclaim", &self.min_reclaim)?.unwrap_or(0),
            subscriptions: self.subscription.clone(),
            stale_after_s: seconds(self.stale_after),
            sightings: self.sightings,
            trust: self.trust,
            grace_s: seconds(self.grace),
            allow_unguarded: self.allow_unguarded,
            name,
        })
    }
}

impl ProcessConfig {
    /// Compiles the policy. Its hash is that of the serialised [`PolicyConfig`] and of any [`LoadSettings`].
    pub(crate) fn policy(&self) -> Result<Policy, ConfigError> {
        let policy = self.compile_policy().map_err(|invalid| ConfigError(invalid.message))?;
        // Only a scan needs the file, and it reports one that is invalid.
        let file = self.pulsar.topic_policies_file.as_deref().filter(|_| self.system == PULSAR);
        let listed = file.and_then(|file| topic_policies_file(&Input::TopicPolicies.read_text(file).ok()?).ok());
        Ok(trimtab_policy::internal::expect_topics(policy, listed.unwrap_or_default().into_keys().collect()))
    }

    pub(super) fn compile_policy(&self) -> Result<Policy, Invalid> {
        let mut rules =
            self.rules.iter().enumerate().map(|(index, rule)| rule.compile(index)).collect::<Result<Vec<_>, _>>()?;
        let load = self.load_settings(&rules)?;
        if self.system == BOOKKEEPER {
            // Rules for the cluster's topics also apply to their ledgers.
            for rule in rules.iter_mut().filter(|rule| rule.target.as_ref() == Some(&self.pulsar.name)) {
                rule.target = Some(self.bookkeeper.name.clone());
            }
        }
        let (positions, rules): (Vec<_>, _) =
            rules.into_iter().enumerate().filter(|(at, _)| !self.rules[*at].only_consents()).unzip();
        let default = PolicyConfig::default();
        let config = PolicyConfig {
            rules,
            age_rule: self.age_rule,
            protect: self.protect.clone().unwrap_or(default.protect),
            valid_s: self.decision_valid.map_or(default.valid_s, whole_seconds),
            orphans: OrphanRules {
                min_age_s: whole_seconds(self.bookkeeper.min_age),
                sightings: self.bookkeeper.sightings,
                grace_s: whole_seconds(self.bookkeeper.grace),
                absent_topics: self.bookkeeper.absent_topics,
                gc_wait_s: whole_seconds(self.bookkeeper.gc_wait),
            },
        };
        let text = serde_json::to_string(&config).map_err(|e| Invalid::at("rules", e.to_string()))?;
        let hash = trimtab_events::key_of("policy", &text);
        let policy = Policy::new(config.clone(), hash)
            .map_err(|e| Invalid::at(find_invalid_key(&config, &positions), e.to_string()))?;
        Ok(with_load_settings(policy, load))
    }

    fn load_settings(&self, rules: &[Rule]) -> Result<LoadSettings, Invalid> {
        let names = &self.pulsar.harmless_settings;
        let is_name = |name: &str| !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || "_.-".contains(c));
        if let Some(at) = names.iter().position(|name| !is_name(name)) {
            let why = "must be one exact name as the plan shows it, without a value or a glob";
            return Err(Invalid::of(format!("pulsar.harmless_settings[{at}]"), why));
        }
        let consent = |(at, rule)| {
            Consent::new(rule).map_err(|e| Invalid::at(format!("rules[{at}].allow_namespace_load"), e.to_string()))
        };
        let consents = rules.iter().enumerate().filter(|(at, _)| self.rules[*at].allow_namespace_load).map(consent);
        Ok(LoadSettings {
            consents: consents.collect::<Result<_, _>>()?,
            harmless: names.iter().cloned().collect(),
            assumes_no_shadows: self.pulsar.assume_no_shadow_topics,
        })
    }
}

/// The first rule or protection that does not compile on its own. `positions` has each rule's index in the file.
fn find_invalid_key(config: &PolicyConfig, positions: &[usize]) -> String {
    let fails = |rules, protect| Policy::new(PolicyConfig { rules, protect, ..PolicyConfig::default() }, "").is_err();
    if let Some(index) = config.rules.iter().position(|rule| fails(vec![rule.clone()], Vec::new())) {
        return format!("rules[{}]", positions[index]);
    }
    let index = config.protect.iter().position(|name| fails(Vec::new(), vec![name.clone()]));
    index.map_or("protect".to_owned(), |index| format!("protect[{index}]"))
}

fn whole_seconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_secs()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    const CONSENT: &str = "[[rules]]\nallow_namespace_load = true\nmatch = ['a/b/*']\n";
    const KEEP: &str = "[[rules]]\nname = 'keep'\naction = 'keep'\n";

    fn parse(text: &str) -> ProcessConfig {
        load(text).unwrap()
    }

    fn load(text: &str) -> Result<ProcessConfig, crate::config::ConfigError> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        ProcessConfig::load(Some(file.path()))
    }

    #[test]
    fn rule_that_only_consents_hides_no_later_rule() {
        let selected = |policy: Policy| policy.rule_for("pulsar", "persistent://a/b/c", false).unwrap().name.clone();
        let config = parse(&format!("{CONSENT}{KEEP}"));
        assert_eq!(selected(config.policy().unwrap()), "keep");
        assert_eq!(selected(Config::from(config).policy().unwrap()), "keep");
        assert_eq!(selected(parse(&format!("{CONSENT}ttl = '1d'\n{KEEP}")).policy().unwrap()), "rules[0]");
    }

    #[test]
    fn load_settings_change_the_hash_only_when_set() {
        let hash = |text: &str| parse(&format!("{KEEP}{text}")).policy().unwrap().hash().to_owned();
        assert_eq!(hash(""), hash("allow_namespace_load = false\n[pulsar]\nharmless_settings = []"));
        let texts = ["", CONSENT, &CONSENT.replace("a/b", "a/c"), "[pulsar]\nharmless_settings = ['x']"];
        assert_eq!(std::collections::BTreeSet::from(texts.map(hash)).len(), texts.len());
    }

    #[test]
    fn partial_consent_and_inexact_setting_are_refused() {
        let error = |text: &str| load(text).and_then(|config| config.policy()).unwrap_err().0;
        for glob in ["a/b", "a/b/c", "a/b/c*", "persistent://a/b/*", "a/b/*?subscription=s"] {
            assert!(error(&CONSENT.replace("a/b/*", glob)).contains(r#"match = ["a/b/*"]"#), "{glob}");
        }
        assert!(error(&CONSENT.replace("'a/b/*'", "")).contains("needs match"));
        assert!(error(&format!("{CONSENT}subscription = ['s']")).contains("subscription"));
        assert!(error("[pulsar]\nharmless_settings = ['x', '*']").contains("harmless_settings[1]"));
    }
}
