//! Counters, gauges and histograms that are created from a declaration and record exemplars.

use std::sync::{Arc, Mutex, PoisonError};

use opentelemetry::metrics::{self as otel, Meter};
use opentelemetry::{KeyValue, global};
use opentelemetry_sdk::metrics::{Instrument, Stream};

use super::Declaration;
use crate::openmetrics::record_exemplar;

/// The histogram bucket bounds, in seconds.
const BUCKET_BOUNDS: [f64; 12] = [0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1.0, 5.0, 10.0, 30.0, 60.0, 300.0];

fn meter() -> Meter {
    global::meter("trimtab")
}

/// The most series of [`super::BOOKIE_BYTES`]. The SDK's default of 2,000 would be reached with about 150 bookies.
const MAX_CAUSE_SERIES: usize = 30_000;

/// The view that applies [`MAX_CAUSE_SERIES`].
pub(crate) fn raise_series_limit(instrument: &Instrument) -> Option<Stream> {
    let applies = instrument.name() == super::BOOKIE_BYTES.name;
    applies.then(|| Stream::builder().with_cardinality_limit(MAX_CAUSE_SERIES).build().ok())?
}

impl Declaration {
    /// Creates the counter and initialises every known series to 0.
    pub fn counter(&'static self) -> Counter {
        let counter = meter().u64_counter(self.name).with_unit(self.unit).with_description(self.says).build();
        let counter = Counter { declaration: self, counter };
        counter.init_series(None);
        counter
    }

    /// Creates the gauge. It has no value until it is set.
    pub fn gauge(&'static self) -> Gauge {
        let gauge = meter().f64_gauge(self.name).with_unit(self.unit).with_description(self.says).build();
        Gauge { declaration: self, gauge, target: None }
    }

    /// Creates the gauge as a set of series that are replaced together.
    pub fn series_set(&'static self) -> SeriesSet {
        let series = Arc::<Mutex<Vec<Series>>>::default();
        let observed = Arc::clone(&series);
        let meter = meter();
        let gauge = meter.f64_observable_gauge(self.name).with_unit(self.unit).with_description(self.says);
        let gauge = gauge.with_callback(move |observer| {
            for (value, labels) in observed.lock().unwrap_or_else(PoisonError::into_inner).iter() {
                observer.observe(*value, labels);
            }
        });
        SeriesSet { declaration: self, series, _gauge: gauge.build() }
    }

    fn owned_attributes(&self, values: &[&str]) -> Vec<KeyValue> {
        self.labels.iter().zip(values).map(|(label, value)| KeyValue::new(label.name, (*value).to_owned())).collect()
    }

    /// Creates the histogram.
    pub fn histogram(&'static self) -> Histogram {
        let meter = meter();
        let histogram = meter.f64_histogram(self.name).with_unit(self.unit).with_description(self.says);
        Histogram { declaration: self, histogram: histogram.with_boundaries(BUCKET_BOUNDS.to_vec()).build() }
    }
}

/// A counter.
pub struct Counter {
    declaration: &'static Declaration,
    counter: otel::Counter<u64>,
}

impl Counter {
    /// Adds `n` to the series with these label values.
    pub fn add(&self, n: u64, values: &[&'static str]) {
        self.counter.add(n, &self.declaration.attributes(values));
        if n > 0 {
            record_exemplar(|| self.declaration.series("", values, None), n as f64);
        }
    }

    pub(super) fn init_series(&self, fixed: Option<&'static str>) {
        self.declaration.combinations(fixed).iter().for_each(|values| self.add(0, values));
    }
}

/// A gauge.
pub struct Gauge {
    declaration: &'static Declaration,
    gauge: otel::Gauge<f64>,
    target: Option<KeyValue>,
}

impl Gauge {
    /// Adds the label `target` to every series, so that the targets of one process do not overwrite each other.
    pub fn for_target(self, target: Option<&str>) -> Gauge {
        Gauge { target: target.map(|name| KeyValue::new("target", name.to_owned())), ..self }
    }

    /// Sets the series with these label values.
    pub fn set(&self, value: f64, values: &[&str]) {
        let mut attributes = self.declaration.owned_attributes(values);
        attributes.extend(self.target.clone());
        self.gauge.record(value, &attributes);
    }
}

/// A value with its labels.
type Series = (f64, Vec<KeyValue>);

/// A gauge whose series can disappear. A [`Gauge`] would keep exporting the last value of each.
pub struct SeriesSet {
    declaration: &'static Declaration,
    series: Arc<Mutex<Vec<Series>>>,
    _gauge: otel::ObservableGauge<f64>,
}

impl SeriesSet {
    /// Replaces all series. Each is a value with its label values.
    pub fn replace<'a>(&self, series: impl Iterator<Item = (f64, Vec<&'a str>)>) {
        let series = series.map(|(value, labels)| (value, self.declaration.owned_attributes(&labels))).collect();
        *self.series.lock().unwrap_or_else(PoisonError::into_inner) = series;
    }
}

/// A histogram of durations.
pub struct Histogram {
    declaration: &'static Declaration,
    histogram: otel::Histogram<f64>,
}

impl Histogram {
    /// Records a duration in the series with these label values.
    pub fn record(&self, seconds: f64, values: &[&'static str]) {
        self.histogram.record(seconds, &self.declaration.attributes(values));
        let bound = BUCKET_BOUNDS.into_iter().find(|bound| seconds <= *bound);
        let bound = bound.map_or_else(|| "+Inf".to_owned(), |bound| bound.to_string());
        record_exemplar(|| self.declaration.series("_bucket", values, Some(("le", bound))), seconds);
    }
}
