//! Groups the unsecured holds of a plan by namespace.

use std::collections::{BTreeMap, BTreeSet};

use trimtab_events::PlanItem;
use trimtab_events::internal::count;
use trimtab_events::names::group_of;

use super::{Advice, add_new};

/// The number of namespaces that are shown with their commands.
const MAX_NAMESPACES: usize = 10;
/// Further topics of a namespace add no commands once it has this many.
const MAX_TOPIC_COMMANDS: usize = 12;

/// The unsecured holds of one namespace.
#[derive(Debug, Default)]
pub struct NamespaceHolds {
    topics: u64,
    example: String,
    /// The merged advice, with the danger of the example and without the optional commands.
    pub advice: Advice,
}

impl NamespaceHolds {
    /// The namespace and its holds.
    pub fn heading(&self) -> String {
        let holds = self.advice.holds.join(", ");
        format!("{}: {}, protected as {holds}", group_of(&self.example), count(self.topics, "topic"))
    }

    /// One topic and its danger.
    pub fn example(&self) -> String {
        format!("{}{}: {}", if self.topics > 1 { "Example: " } else { "" }, self.example, self.advice.danger)
    }
}

/// The holds of a plan that Pulsar's policies do not secure.
#[derive(Debug, Default)]
pub struct UnsecuredHolds {
    namespaces: BTreeMap<String, NamespaceHolds>,
    other_topics: u64,
    other_holds: BTreeSet<String>,
    /// Most clusters have these, and they must not crowd out the holds that an operator has added.
    default_topics: u64,
}

impl UnsecuredHolds {
    /// The title of the list.
    pub const TITLE: &str = "Protected in trimtab, but not secured in Pulsar";

    /// Adds an item if it has an [`Advice`].
    pub fn add(&mut self, item: &PlanItem) {
        let Some(advice) = Advice::of(&item.reasons) else { return };
        let name = group_of(&item.subject);
        if advice.holds.is_empty() {
            self.default_topics += 1;
            return;
        }
        if self.namespaces.len() == MAX_NAMESPACES && !self.namespaces.contains_key(name) {
            self.other_topics += 1;
            return self.other_holds.extend(advice.holds);
        }
        let NamespaceHolds { topics, example, advice: merged } = self.namespaces.entry(name.to_owned()).or_default();
        if *topics == 0 {
            (*example, merged.danger) = (item.subject.clone(), advice.danger);
        }
        *topics += 1;
        add_new(&mut merged.holds, advice.holds);
        add_new(&mut merged.notes, advice.notes);
        add_new(&mut merged.namespace_commands, advice.namespace_commands);
        if merged.topic_commands.len() < MAX_TOPIC_COMMANDS {
            add_new(&mut merged.topic_commands, advice.topic_commands);
        } else if advice.topic_commands.iter().any(|command| !merged.topic_commands.contains(command)) {
            add_new(&mut merged.notes, ["More topics need commands of their own; plan again after these.".to_owned()]);
        }
    }

    /// Whether no item had an [`Advice`].
    pub fn is_empty(&self) -> bool {
        self.namespaces.is_empty() && self.default_topics == 0
    }

    /// The first namespaces.
    pub fn namespaces(&self) -> impl Iterator<Item = &NamespaceHolds> {
        self.namespaces.values()
    }

    /// Lines about the topics that [`UnsecuredHolds::namespaces`] leaves out.
    pub fn remainder(&self) -> Vec<String> {
        let holds = Vec::from_iter(self.other_holds.iter().map(String::as_str)).join(", ");
        let parts = [
            (self.other_topics, format!("in other namespaces, protected as {holds}")),
            (self.default_topics, "of the default protect list (dead-letter, retry and function topics)".to_owned()),
        ];
        parts.iter().filter(|(n, _)| *n > 0).map(|(n, what)| format!("{} {what}", count(n, "topic"))).collect()
    }
}
