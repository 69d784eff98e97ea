//! The metrics. Each is declared once, and both its instrument and `docs/metrics.md` are generated from the
//! declaration.
//!
//! Conventions: the prefix `trimtab`, base units, and no label whose cardinality grows with the number of topics.

mod catalog;
mod declaration;
mod instruments;
mod recovery;
pub(crate) mod work;
mod workers;

pub use self::catalog::*;
pub use self::declaration::{Declaration, Kind, Label, Values};
pub(crate) use self::instruments::raise_series_limit;
pub use self::instruments::{Counter, Gauge, Histogram, SeriesSet};
pub use self::recovery::RecoveryMetrics;
pub use self::workers::{FollowMetrics, Metrics};
#[allow(deprecated, reason = "released name")]
pub use crate::compat::{Counts, Declared, Level, Times};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique_and_follow_conventions() {
        let mut names: Vec<String> = ALL.iter().map(|metric| metric.prometheus_name()).collect();
        for name in &names {
            let fits = name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
            assert!(fits && name.starts_with("trimtab_"), "{name}");
        }
        names.sort();
        names.dedup();
        assert_eq!(names.len(), ALL.len());
    }

    #[test]
    fn series_names_match_prometheus_page() {
        assert_eq!(FREED.series("", &[], None), "trimtab_freed_bytes_total");
        let of = EVENTS.series("", &["audit", "done"], None);
        assert_eq!(of, r#"trimtab_events_handled_total{result="done",role="audit"}"#);
        let of = HANDLE.series("_bucket", &["audit"], Some(("le", "5".to_owned())));
        assert_eq!(of, r#"trimtab_handle_duration_seconds_bucket{role="audit",le="5"}"#);
    }

    #[test]
    fn combinations_list_all_known_series() {
        assert_eq!(OPERATIONS.combinations(None), [Vec::<&str>::new()]);
        assert_eq!(OUTCOMES.combinations(None), [["done"], ["pending"], ["skipped"], ["failed"]]);
        assert!(EVENTS.combinations(None).is_empty());
        assert_eq!(EVENTS.combinations(Some("audit")).len(), 7);
        assert!(RECOVERY_DONE.combinations(None).is_empty());
    }
}
