//! Deprecated names of renamed public items. Each module re-exports its own at the released path.

pub(crate) mod system;

use std::fs::File;
use std::path::Path;

use serde_json::Value;
use trimtab_bus::Role;
use trimtab_events::secret::SecretUrl;

use crate::clock::Clock;
use crate::journal::{Disk, Journal, JournalError, RecordPosition};
use crate::metrics::{Counter, Declaration, Gauge, Histogram, Metrics};
use crate::openmetrics::{enable_exemplars, is_accepted};
use crate::sign::BatchSigner;
use crate::worker::{Publisher, short_event_type};

/// The former name of [`Publisher`].
#[deprecated(note = "renamed to `Publisher`")]
pub type Out = Publisher;

/// The former name of [`BatchSigner`].
#[deprecated(note = "renamed to `BatchSigner`")]
pub type Desk = BatchSigner;

/// The former name of [`RecordPosition`].
#[deprecated(note = "renamed to `RecordPosition`")]
pub type Place = RecordPosition;

/// The former name of [`Declaration`].
#[deprecated(note = "renamed to `Declaration`")]
pub type Declared = Declaration;

/// The former name of [`Counter`].
#[deprecated(note = "renamed to `Counter`")]
pub type Counts = Counter;

/// The former name of [`Gauge`].
#[deprecated(note = "renamed to `Gauge`")]
pub type Level = Gauge;

/// The former name of [`Histogram`].
#[deprecated(note = "renamed to `Histogram`")]
pub type Times = Histogram;

/// The former name of [`short_event_type`].
#[deprecated(note = "renamed to `short_event_type`")]
pub fn short(kind: &str) -> &str {
    short_event_type(kind)
}

/// The former name of [`enable_exemplars`].
#[deprecated(note = "renamed to `enable_exemplars`")]
pub fn begin() {
    enable_exemplars()
}

/// The former name of [`is_accepted`].
#[deprecated(note = "renamed to `is_accepted`")]
pub fn wanted(accept: &str) -> bool {
    is_accepted(accept)
}

impl Journal {
    /// The former name of [`Journal::open_inline`].
    #[deprecated(note = "renamed to `open_inline`")]
    pub fn open_in_turn(
        path: &Path,
        clock: Clock,
        disk: impl FnOnce(File) -> Box<dyn Disk>,
    ) -> Result<Journal, JournalError> {
        Self::open_inline(path, clock, disk)
    }

    /// The former name of [`Journal::open_with_disk`].
    #[deprecated(note = "renamed to `open_with_disk`")]
    pub fn open_through(
        path: &Path,
        clock: Clock,
        disk: impl FnOnce(File) -> Box<dyn Disk>,
    ) -> Result<Journal, JournalError> {
        Self::open_with_disk(path, clock, disk)
    }
}

impl Declaration {
    /// The former name of [`Declaration::prometheus_name`].
    #[deprecated(note = "renamed to `prometheus_name`")]
    pub fn exposed(&self) -> String {
        self.prometheus_name()
    }

    /// The former name of [`Declaration::counter`].
    #[deprecated(note = "renamed to `counter`")]
    pub fn counts(&'static self) -> Counter {
        self.counter()
    }

    /// The former name of [`Declaration::gauge`].
    #[deprecated(note = "renamed to `gauge`")]
    pub fn level(&'static self) -> Gauge {
        self.gauge()
    }

    /// The former name of [`Declaration::histogram`].
    #[deprecated(note = "renamed to `histogram`")]
    pub fn times(&'static self) -> Histogram {
        self.histogram()
    }
}

impl Histogram {
    /// The former name of [`Histogram::record`].
    #[deprecated(note = "renamed to `record`")]
    pub fn note(&self, seconds: f64, values: &[&'static str]) {
        self.record(seconds, values)
    }
}

impl Metrics {
    /// The former name of [`Metrics::init_role`].
    #[deprecated(note = "renamed to `init_role`")]
    pub fn begins(&self, role: Role) {
        self.init_role(role)
    }

    /// The former name of [`Metrics::set_scan_interval`].
    #[deprecated(note = "renamed to `set_scan_interval`")]
    pub fn scans_every(&self, every: Option<std::time::Duration>) {
        self.set_scan_interval(every)
    }

    /// The former name of [`Metrics::record_full_scan`].
    #[deprecated(note = "renamed to `record_full_scan`")]
    pub fn saw_everything(&self, report: &trimtab_events::ScanReport) {
        self.record_full_scan(report)
    }
}

const ADDRESS_KEYS: [&str; 9] = [
    "url",
    "metadata",
    "configuration_metadata",
    "bookkeeper_metadata",
    "admin",
    "service",
    "issuer_url",
    "otlp_endpoint",
    "trace_link",
];

/// Masks the secrets in a serialised configuration or section of release 0.1.0.
pub fn redact(value: &mut Value) {
    redact_under("", value);
}

fn redact_under(key: &str, value: &mut Value) {
    match value {
        Value::Object(table) => table.iter_mut().for_each(|(key, value)| redact_under(key, value)),
        Value::Array(list) => list.iter_mut().for_each(|value| redact_under(key, value)),
        Value::String(text) if key == "webhook" => *text = SecretUrl::webhook(&*text).to_string(),
        Value::String(text) if key == "otlp_endpoint" && text.contains('?') => {
            *text = SecretUrl::webhook(&*text).to_string()
        }
        Value::String(text) if ADDRESS_KEYS.contains(&key) => *text = SecretUrl::new(&*text).to_string(),
        _ => {}
    }
}
