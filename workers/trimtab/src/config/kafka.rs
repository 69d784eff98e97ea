//! The configuration of the commands for a Kafka broker, which belongs to no target.

use trimtab_events::names::Naming;
use trimtab_policy::PolicyConfig;
use trimtab_runtime::internal::systems::KAFKA;

use super::ProcessConfig;
use super::rules::RuleSettings;

impl ProcessConfig {
    /// Drops the targets. A `kafka://` name can mean nothing to them, so those in their protections and rules stay.
    pub(crate) fn into_kafka(mut self) -> ProcessConfig {
        let mut adopted = kafka_rules(&self, |rule| rule.target.as_ref().is_some_and(|name| name != KAFKA.name));
        for target in std::mem::take(&mut self.targets) {
            adopted.extend(kafka_rules(&target, |_| true));
            for name in target.protect.into_iter().flatten().filter(|name| is_kafka(name)) {
                let protect = self.protect.get_or_insert_with(|| PolicyConfig::default().protect);
                if !protect.contains(&name) {
                    protect.push(name);
                }
            }
        }
        self.rules.extend(adopted);
        (self.system, self.pulsar, self.jetstream) = Default::default();
        self.follow.enabled = false;
        self
    }
}

/// Whether a name has Kafka's scheme.
pub(crate) fn is_kafka(name: &str) -> bool {
    Naming::split(name.trim()).0 == Some(Naming::Kafka)
}

/// The selected rules of `config`, reduced to their `kafka://` names.
fn kafka_rules(config: &ProcessConfig, is_selected: impl Fn(&RuleSettings) -> bool) -> Vec<RuleSettings> {
    let section = config.named.as_ref().map(|_| format!("targets.{}.", config.target())).unwrap_or_default();
    let reduce = |(index, rule): (usize, &RuleSettings)| RuleSettings {
        name: if rule.name.is_empty() { format!("{section}rules[{index}]") } else { rule.name.clone() },
        topics: rule.topics.iter().filter(|name| is_kafka(name)).cloned().collect(),
        target: None,
        allow_namespace_load: false,
        ..rule.clone()
    };
    let selected = config.rules.iter().enumerate().filter(|(_, rule)| is_selected(rule));
    selected.map(reduce).filter(|rule| !rule.topics.is_empty()).collect()
}
