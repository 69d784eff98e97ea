//! The types that describe a metric, and the names that follow from them.

use opentelemetry::KeyValue;

/// The type of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A value that only increases.
    Counter,
    /// A current value.
    Gauge,
    /// A distribution of values over buckets.
    Histogram,
}

impl Kind {
    /// The name of the type in Prometheus.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
            Kind::Histogram => "histogram",
        }
    }
}

/// The values that a label can have.
#[derive(Debug, Clone, Copy)]
pub enum Values {
    /// A fixed set. Counters start at 0 for each value, so that "never happened" differs from "not running".
    These(fn() -> Vec<&'static str>),
    /// A fixed set, of which a process reports only the values that apply to it.
    OneOf(fn() -> Vec<&'static str>),
    /// A small open set, with its description.
    Few(&'static str),
}

/// A label of a metric.
#[derive(Debug, Clone, Copy)]
pub struct Label {
    /// The name of the label.
    pub name: &'static str,
    /// The possible values.
    pub values: Values,
}

/// The declaration of a metric.
#[derive(Debug)]
pub struct Declaration {
    /// The OpenTelemetry name.
    pub name: &'static str,
    /// The type of the metric.
    pub kind: Kind,
    /// The UCUM unit, or empty for a boolean.
    pub unit: &'static str,
    /// The labels, in the order in which callers pass their values.
    pub labels: &'static [Label],
    /// The help text.
    pub says: &'static str,
}

impl Declaration {
    /// The Prometheus name, with the unit and, for a counter, `_total`. A histogram's series use it as their prefix.
    pub fn prometheus_name(&self) -> String {
        let mut name = self.name.replace('.', "_");
        name.push_str(match self.unit {
            "By" => "_bytes",
            "By/s" => "_bytes_per_second",
            "s" => "_seconds",
            _ => "",
        });
        if self.kind == Kind::Counter {
            name.push_str("_total");
        }
        name
    }

    pub(super) fn attributes(&self, values: &[&'static str]) -> Vec<KeyValue> {
        self.labels.iter().zip(values).map(|(label, value)| KeyValue::new(label.name, *value)).collect()
    }

    /// The name of a series on the Prometheus page. `suffix` and `extra_label` select a histogram bucket.
    pub(super) fn series(&self, suffix: &str, values: &[&'static str], extra_label: Option<(&str, String)>) -> String {
        let labels = self.labels.iter().map(|label| label.name).zip(values.iter().map(|value| (*value).to_owned()));
        let mut labels: Vec<(&str, String)> = labels.collect();
        labels.sort();
        let labels: Vec<String> =
            labels.into_iter().chain(extra_label).map(|(name, value)| format!("{name}=\"{value}\"")).collect();
        let name = self.prometheus_name();
        if labels.is_empty() { format!("{name}{suffix}") } else { format!("{name}{suffix}{{{}}}", labels.join(",")) }
    }

    /// All combinations of label values, or none if they are not known in advance. `fixed` is the value of a
    /// [`Values::OneOf`] label.
    pub(super) fn combinations(&self, fixed: Option<&'static str>) -> Vec<Vec<&'static str>> {
        let mut all = vec![Vec::new()];
        for label in self.labels {
            let values = match (label.values, fixed) {
                (Values::These(values), _) => values(),
                (Values::OneOf(_), Some(value)) => vec![value],
                _ => return Vec::new(),
            };
            all = all
                .iter()
                .flat_map(|before| values.iter().map(|value| [before.as_slice(), &[*value]].concat()))
                .collect();
        }
        all
    }
}
