//! Compares what the instruments export with the metric declarations.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use opentelemetry::global;
use opentelemetry_sdk::metrics::SdkMeterProvider;
use trimtab_bus::{BusOptions, InProcess, Role, SqliteStore};
use trimtab_events::{BookieStatus, CauseBytes, DiskCause, DiskReport, DiskSource, Event, ScanRef, ScanReport, Scope};
use trimtab_recovery::DirProgress;
use trimtab_runtime::clock::Clock;
use trimtab_runtime::journal::Journal;
use trimtab_runtime::metrics::*;
use trimtab_state::disks::Disks;
use trimtab_state::scans::Scans;

use super::{GaugePoller, poll_disks, poll_stop};
use crate::http::Check;

/// Creates the instruments through the code that owns them, and gives each a value.
async fn use_every_instrument() {
    let metrics = Metrics::new();
    metrics.init_role(Role::Scanner);
    metrics.set_scan_interval(None);
    let scan = ScanRef { id: uuid::Uuid::nil(), fence: 0 };
    let mut report = ScanReport::begun(scan, "test", &Scope::default(), 0);
    metrics.record_full_scan(&report);
    for acts in [0, 1] {
        report.proposed.acts = acts;
        trimtab_runtime::internal::record_due_work(&metrics, &report);
    }
    metrics.handle.record(1.0, &["scanner"]);
    metrics.events.add(1, &["scanner", "done"]);
    FollowMetrics::new().lag.set(1.0, &[]);
    BUILD.gauge().set(1.0, &["1.0.0", "run"]);

    let recovery = RecoveryMetrics::new();
    recovery.verified("here");
    recovery.refused("damage");
    recovery.ended("recovered");
    recovery.progress(&[DirProgress {
        path: "logs".into(),
        phase: "verify",
        bytes: (1, 2),
        segments: (1, 2),
        partitions: (1, 2),
        failed: 0,
        bytes_per_second: 1,
        seconds_left: Some(1),
    }]);

    let directory = tempfile::tempdir().unwrap();
    Journal::open(&directory.path().join("audit.jsonl"), Clock::fixed(0)).unwrap();
    let store = Arc::new(SqliteStore::open(directory.path().join("state.db")).unwrap());
    let poller = GaugePoller {
        bus: Arc::new(InProcess::new(BusOptions::default())),
        queues: vec![Role::Scanner],
        scans: Some((Scans::new(store.clone()), "test".to_owned())),
        follows: false,
        label: None,
        checks: vec![Check { name: "bus", find: Arc::new(|| Box::pin(async { Ok(()) })) }],
    };
    // The paused clock advances only after the first round has finished.
    tokio::time::timeout(Duration::from_secs(1), poller.run()).await.unwrap_err();
    let stop = poll_stop(Scans::new(store.clone()), "test".to_owned(), None);
    tokio::time::timeout(Duration::from_secs(1), stop).await.unwrap_err();

    let (disks, clock, mut report) = (Disks::new(store), Clock::fixed(0), DiskReport::default());
    (report.bookie, report.source) = ("bookie:3181".to_owned(), DiskSource::Files);
    report.causes = vec![CauseBytes { cause: DiskCause::Gc, bytes: 1, next_step: String::new() }];
    report.status = Some(BookieStatus { free_bytes: Some(1), capacity_bytes: Some(2), ..BookieStatus::default() });
    disks.publish(&Event::of_disk_report("test", "test", clock.now(), &report).unwrap()).await.unwrap();
    tokio::time::timeout(Duration::from_secs(1), poll_disks(disks, clock)).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn every_metric_is_exported_with_its_declared_kind_and_labels() {
    let registry = prometheus::Registry::new();
    let exporter = opentelemetry_prometheus::exporter().with_registry(registry.clone()).scope_info_enabled(false);
    global::set_meter_provider(SdkMeterProvider::builder().with_reader(exporter.build().unwrap()).build());
    use_every_instrument().await;

    let (families, mut problems) = (registry.gather(), Vec::new());
    for declared in ALL {
        let (name, kind) = (declared.prometheus_name(), declared.kind.name());
        let family = families.iter().find(|family| family.name() == name);
        let Some(family) = family.filter(|family| format!("{:?}", family.get_field_type()).eq_ignore_ascii_case(kind))
        else {
            problems.push(format!("{name} is not exported as a {kind}"));
            continue;
        };
        for series in family.get_metric() {
            for label in declared.labels {
                let value = series.get_label().iter().find(|pair| pair.name() == label.name).map(|pair| pair.value());
                let is_declared = value.is_some_and(|value| match label.values {
                    Values::These(values) | Values::OneOf(values) => values().contains(&value),
                    Values::Few(_) => true,
                });
                if !is_declared {
                    problems.push(format!("label {} of {name} is {value:?}", label.name));
                }
            }
        }
    }
    assert!(problems.is_empty(), "{problems:#?}");
}

#[test]
fn label_names_are_unique_and_not_reserved() {
    for metric in ALL {
        let mut taken = BTreeSet::from(["le", "quantile", "job", "instance"]);
        for label in metric.labels {
            assert!(taken.insert(label.name), "{} cannot use the label {}", metric.name, label.name);
        }
    }
}
