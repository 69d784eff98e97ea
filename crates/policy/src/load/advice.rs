//! Tells the operator how to make Pulsar honour a hold.
//!
//! A command about a topic wakes its namespace, which can load the held topic before the command takes effect. A command
//! about the namespace wakes nothing, so those come first.

mod commands;
mod summary;

use std::collections::BTreeSet;

use trimtab_events::internal::load::LoadFacts;
use trimtab_events::names::{Pattern, partitioned_topic_of};
use trimtab_events::{LedgerCandidate, Reason};

use self::commands::{Setting, assign_system_bundle};
pub use self::summary::{NamespaceHolds, UnsecuredHolds};
use super::causes::own_levels;
use super::unmodelled::unclassified;
use super::{Cause, Threat, is_namespace_held, threats};
use crate::config::PolicyConfig;
use crate::context::Context;
use crate::policy::Policy;
use crate::protections::PROTECTED;

/// The reason code that carries an [`Advice`] in a plan item.
pub const UNSECURED: &str = "unsecured";

/// How to secure the holds of one topic. The commands are lines for a shell, in the order of the fields.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Advice {
    /// What a broker can do.
    pub danger: String,
    /// The names of the holds, except those of the default `protect` list.
    pub holds: Vec<String>,
    /// What the operator must know or do besides the commands.
    pub notes: Vec<String>,
    /// Change the namespace's policies.
    pub namespace_commands: Vec<String>,
    /// Change the topic's own policies, where those override the namespace.
    pub topic_commands: Vec<String>,
    /// Optional: make the topic independent of the namespace's policies.
    pub narrowing_commands: Vec<String>,
}

impl Advice {
    /// The advice in a plan item.
    pub fn of(reasons: &[Reason]) -> Option<Advice> {
        let reason = reasons.iter().find(|reason| reason.rule == UNSECURED)?;
        let mut advice = Advice { danger: reason.says.clone(), ..Advice::default() };
        for (name, list) in advice.lists() {
            list.extend(reason.inputs.get(name).iter().flat_map(|text| text.lines()).map(str::to_owned));
        }
        Some(advice)
    }

    fn into_reason(mut self) -> Reason {
        let lists = self.lists().into_iter().filter(|(_, list)| !list.is_empty());
        let inputs = lists.map(|(name, list)| (name.into(), list.join("\n").into())).collect();
        Reason { rule: UNSECURED.into(), says: self.danger, inputs }
    }

    fn lists(&mut self) -> [(&'static str, &mut Vec<String>); 5] {
        [
            ("holds", &mut self.holds),
            ("notes", &mut self.notes),
            ("namespace_commands", &mut self.namespace_commands),
            ("topic_commands", &mut self.topic_commands),
            ("narrowing_commands", &mut self.narrowing_commands),
        ]
    }

    /// The commands in their order, with the notes and explanations as shell comments.
    pub fn script(&self) -> Vec<String> {
        let steps = [
            ("The next commands load no topic, and keep the data of the whole namespace:", &self.namespace_commands),
            (
                "Topic policies override the namespace. The next commands wake it, so first secure its other protections:",
                &self.topic_commands,
            ),
            (
                "Optional: run the next commands for every protected topic; only then restore the namespace:",
                &self.narrowing_commands,
            ),
        ];
        let mut lines: Vec<_> = self.notes.iter().map(|note| format!("# {note}")).collect();
        for (heading, commands) in steps.into_iter().filter(|(_, commands)| !commands.is_empty()) {
            lines.push(format!("# {heading}"));
            lines.extend_from_slice(commands);
        }
        if !(self.topic_commands.is_empty() && self.narrowing_commands.is_empty()) {
            lines.push(STAYS_AWAKE.to_owned());
        }
        lines
    }
}

/// `namespaces unload` is no remedy: a reader on another broker reconnects and preloads.
const STAYS_AWAKE: &str =
    "# After a command about a topic, any failover or unload can load the other topics of the namespace.";

/// The reason for the plan item of a held topic, unless Pulsar's policies keep the held data.
pub fn describe(topic: &LedgerCandidate, facts: &LoadFacts, policy: &Policy, context: &Context<'_>) -> Option<Reason> {
    let mut found = threats(topic, facts, policy, context);
    found.retain(|threat| threat.kept_by.rule == PROTECTED);
    if found.is_empty() {
        return None;
    }
    let mut advice = Advice { danger: describe_danger(&found), ..Advice::default() };
    let (holds, defaults) =
        (policy.topic_holds(context.target, topic, context.now_ms), PolicyConfig::default().protect);
    let is_reached = |pattern: &&Pattern| {
        found.iter().any(|threat| threat.cursor.is_none() || pattern.covers_subscription(threat.cursor.as_deref()))
    };
    let names = holds.0.iter().map(|hold| hold.pattern).filter(is_reached).map(|pattern| pattern.text().to_owned());
    add_new(&mut advice.holds, names.filter(|name| !defaults.contains(name)));
    add_new(&mut advice.notes, found.iter().filter_map(|threat| note(threat.cause, facts, policy)));
    let settings = found.iter().filter_map(|threat| Setting::against(threat.cause)).collect();
    add_commands(&mut advice, &settings, partitioned_topic_of(&topic.subject).unwrap_or(&topic.subject), facts);
    if is_namespace_held(&facts.namespace.name, policy, context) {
        advice.narrowing_commands.clear();
    }
    Some(advice.into_reason())
}

fn add_new(list: &mut Vec<String>, items: impl IntoIterator<Item = String>) {
    for item in items {
        if !list.contains(&item) {
            list.push(item);
        }
    }
}

fn describe_danger(found: &[Threat]) -> String {
    let [known, unknown] = [false, true].map(|wanted| {
        let is_unknown = |cause: &Cause| matches!(cause, Cause::UnknownPolicies | Cause::UnknownSettings);
        let mut causes = Vec::new();
        add_new(
            &mut causes,
            found.iter().filter(|one| is_unknown(&one.cause) == wanted).map(|one| one.cause.to_string()),
        );
        causes.join("; ")
    });
    let loss = format!("once any client loads the topic, protected data can be lost to {known}");
    match (known.is_empty(), unknown.is_empty()) {
        (true, _) => format!("whether a broker keeps the protected data depends on {unknown}"),
        (false, true) => loss,
        (false, false) => format!("{loss}. That also depends on {unknown}"),
    }
}

fn add_commands(advice: &mut Advice, settings: &BTreeSet<Setting>, topic: &str, facts: &LoadFacts) {
    let namespace = &facts.namespace;
    let mut can_narrow = facts.own.is_some();
    for setting in settings {
        if setting.removes(&namespace.policies).or(setting.removes(&namespace.broker)) == Some(true) {
            advice.namespace_commands.push(setting.for_namespace(&namespace.name));
        }
        if own_levels(facts).any(|level| setting.removes(level) == Some(true)) {
            advice.topic_commands.extend(setting.for_topic(topic));
        } else {
            can_narrow &= setting.has_topic_level(namespace.release);
            advice.narrowing_commands.extend(setting.for_topic(topic));
        }
    }
    // Other dangers would meet a preloaded topic.
    if !can_narrow || !advice.notes.is_empty() || namespace.is_replicated() {
        advice.narrowing_commands.clear();
    }
    if namespace.is_replicated() && !advice.namespace_commands.is_empty() {
        advice.notes.push("Run the commands in every cluster that has a configuration store of its own.".to_owned());
    }
    if namespace.is_replicated() && !std::mem::take(&mut advice.topic_commands).is_empty() {
        let note = "Topic policies remove data too, and changing them can first load the topic in every cluster. No \
                    order prevents that; change them while the topic is loaded anyway.";
        advice.notes.push(note.to_owned());
    }
    if !advice.topic_commands.is_empty() {
        let note = "If __change_events is partitioned and the namespace is idle, a command about a topic can load it.";
        advice.notes.push(note.to_owned());
    }
    let lists = [&mut advice.topic_commands, &mut advice.narrowing_commands];
    if let Some(first) = lists.into_iter().find(|commands| !commands.is_empty()) {
        first.insert(0, assign_system_bundle(&namespace.name));
    }
}

/// The next step for a cause that no policy turns off safely.
fn note(cause: Cause, facts: &LoadFacts, policy: &Policy) -> Option<String> {
    let names = unclassified(facts, policy).join(", ");
    let text = match cause {
        Cause::Replication => "If a protected subscription is replicated, stop its consumers in other clusters.",
        Cause::RemovedCluster => "List the cursor's cluster among the replication clusters again before any load.",
        Cause::LocalClusterRemoved => "List this cluster among the replication clusters again before any load.",
        Cause::Deduplication => "No policy keeps the cursor pulsar.dedup in place; protect the topic instead.",
        Cause::Shadow => "Give the namespaces of the source and of all its shadow topics infinite retention.",
        Cause::UnknownPolicies if facts.namespace.is_replicated() => {
            "Topic policies would override the namespace, and reading them can load the topic in every cluster."
        }
        Cause::UnknownPolicies => {
            "Topic policies were not read, and may already secure it; plan with --ask-brokers (docs/safety.md)."
        }
        Cause::UnknownSettings if names.is_empty() => "Plan as a superuser, so that the brokers' settings are read.",
        Cause::UnknownSettings => &format!("Unset {names}, or list what deletes nothing in pulsar.harmless_settings."),
        _ => return None,
    };
    Some(text.to_owned())
}
