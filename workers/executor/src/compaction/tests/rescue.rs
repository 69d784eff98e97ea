//! The order of a rescue's steps, and the guards of its window.

use std::time::Duration;

use tokio::time::sleep;
use trimtab_state::internal::{Stop, Stops};
use trimtab_state::scans::Scans;
use trimtab_target_api::Mode;
use trimtab_target_api::bookie::Registration;

use super::fake::{CAPACITY, Cluster, LOG_SIZE, Stage};
use super::rescue_fixture::{FREE, RescueFixture, UNREADABLE};
use crate::compaction::rescue::report::Ending::{
    self, Blocked, Failed, Incomplete, Interrupted, Stopped, Unknown, Unneeded, Writable,
};
use crate::compaction::rescue::report::Event;

const WHOLE_RESCUE: &str = "b1 writable, trim 3, trim 2, trim 1, b1 gc";

#[tokio::test(start_paused = true)]
async fn largest_topics_are_trimmed_first_and_only_with_both_flags() {
    let mut fixture = RescueFixture::new();
    (fixture.base.options.mode, fixture.allows_window) = (Mode::DryRun, false);
    fixture.expect(Writable, "").await;
    fixture.base.options.mode = Mode::Apply;
    fixture.expect(Blocked, "").await;
    assert_eq!(fixture.window_codes(), "window");
    (fixture.allows_window, fixture.exceeded_limit) = (true, Some("max_share".to_owned()));
    fixture.expect(Blocked, "").await;
    fixture.exceeded_limit = None;
    fixture.expect(Writable, WHOLE_RESCUE).await;
    fixture.expect(Unneeded, "").await;
}

#[tokio::test(start_paused = true)]
async fn no_window_opens_if_deleted_data_or_other_bookies_suffice() {
    let fixture = RescueFixture::new();
    let dead = (10..30).map(|id| (format!("/d0/current/{id}.log").into(), (LOG_SIZE, Stage::Major)));
    fixture.base.cluster().b1().logs.extend(dead);
    fixture.expect(Writable, "b1 resume, b1 compact, trim 3, trim 2, trim 1, b1 gc, b1 resume").await;

    let mut fixture = RescueFixture::new();
    fixture.ensemble = Some(1);
    fixture.expect(Writable, "trim 3, trim 2, trim 1, b1 gc").await;
}

#[tokio::test(start_paused = true)]
async fn only_the_needed_bookie_with_the_most_room_gets_a_window() {
    let mut fixture = RescueFixture::new();
    (fixture.ensemble, fixture.base.options.mode) = (Some(1), Mode::DryRun);
    fixture.base.cluster().b2().fill(FREE + 1_000);
    fixture.expect(Unknown, "").await;
    fixture.base.options.mode = Mode::Apply;
    let passes = "b2 gc, b2 resume, b2 compact";
    fixture.expect(Writable, &format!("{passes}, b2 writable, trim 3, trim 2, trim 1, b1 gc, {passes}")).await;
}

#[tokio::test(start_paused = true)]
async fn unknown_ensemble_and_interrupted_actions_are_retried_in_a_window() {
    let mut fixture = RescueFixture::new();
    (fixture.ensemble, fixture.action_time) = (None, Duration::ZERO);
    fixture.failures.set(1);
    fixture.expect(Writable, "b1 writable, trim 2, trim 1, trim 3, b1 gc").await;

    let fixture = RescueFixture::new();
    fixture.failures.set(u32::MAX);
    fixture.expect(Blocked, "b1 writable, b1 writable").await;
}

#[tokio::test(start_paused = true)]
async fn unsafe_window_is_refused() {
    type Case = (fn(&mut Cluster), &'static str);
    let cases: &[Case] = &[
        (|c| c.b1().set_free(0, 2 * LOG_SIZE), "headroom"),
        (|c| c.b1().cached = FREE - 2 * LOG_SIZE, "headroom"),
        (|c| c.b1().set("minUsableSizeForEntryLogCreation", &FREE.to_string()), "headroom"),
        (|c| c.b1().set_free(0, 0), "full-disk headroom"),
        (|c| c.b1().set("forceReadOnlyBookie", "true"), "operator"),
        (|c| c.b1().set("persistBookieStatusEnabled", "true"), "operator"),
        (|c| c.b1().add_directory(1, CAPACITY), "directories"),
        (|c| c.fail("b1 writes"), "unknown"),
        (|c| c.b1().damaged.push("/d0/current/3.log".to_owned()), "damaged"),
        (|c| c.under_replicated = true, "under-replicated"),
    ];
    for (change, codes) in cases {
        let mut fixture = RescueFixture::new();
        fixture.by_request = true;
        change(&mut fixture.base.cluster());
        fixture.expect(Blocked, "").await;
        assert_eq!(fixture.window_codes(), *codes);
    }
}

#[tokio::test(start_paused = true)]
async fn advised_space_is_exactly_enough() {
    for fill_rate in [None, Some(1_000)] {
        let mut fixture = RescueFixture::new();
        fixture.fill_rate = fill_rate;
        fixture.base.cluster().b1().set_free(0, 1_500);
        fixture.expect(Blocked, "").await;
        let enough = 1_500 + fixture.add_bytes().unwrap();
        fixture.base.cluster().b1().set_free(0, enough - 1);
        fixture.expect(Blocked, "").await;
        fixture.base.cluster().b1().set_free(0, enough);
        fixture.expect(Writable, WHOLE_RESCUE).await;
    }
}

#[tokio::test(start_paused = true)]
async fn operators_mode_is_remembered_when_the_disk_fills_later() {
    let fixture = RescueFixture::new();
    fixture.base.cluster().b1().fill(CAPACITY / 2);
    fixture.base.cluster().b1().set_mode(true, true);
    fixture.base.cluster().b1().logs.insert("/d0/current/9.log".into(), (LOG_SIZE, Stage::Gc));
    fixture.expect(Blocked, "").await;
    fixture.base.cluster().b1().fill(FREE);
    fixture.expect(Blocked, "").await;
    assert_eq!(fixture.window_codes(), "operator");
    // The disk check, and no longer the operator, is the cause after this.
    fixture.base.cluster().b1().set_mode(false, true);
    fixture.expect(Writable, &format!("b1 gc, {WHOLE_RESCUE}")).await;
}

#[tokio::test(start_paused = true)]
async fn window_that_an_operator_ends_is_not_opened_again() {
    let mut fixture = RescueFixture::new();
    fixture.action_time = Duration::from_secs(8);
    let operator = async {
        sleep(Duration::from_secs(13)).await;
        fixture.base.cluster().b1().set_mode(true, true);
    };
    tokio::join!(fixture.expect(Blocked, "b1 writable, trim 3, trim 2, b1 writable"), operator);
    assert_eq!(fixture.base.cluster().b1().status.read_only, Some(true));
}

#[tokio::test(start_paused = true)]
async fn fast_writers_end_the_window_and_the_bookie_is_released_once_it_has_room() {
    let mut fixture = RescueFixture::new();
    fixture.action_time = Duration::from_secs(3);
    fixture.base.cluster().b1().write_rate = FREE / 4;
    fixture
        .expect(Writable, "b1 writable, trim 3, b1 read-only, b1 gc, b1 writable, trim 2, trim 1, b1 gc, b1 resume")
        .await;
    assert_eq!(fixture.window_codes(), "fill-rate");
    assert!(fixture.base.cluster().b1().cached < FREE - 2 * LOG_SIZE);
}

#[tokio::test(start_paused = true)]
async fn silent_bookie_is_closed_and_a_later_run_continues() {
    let fixture = RescueFixture::new();
    fixture.base.cluster().hooks.insert("b1 writable", |c| c.fail("b1 writes"));
    fixture.expect(Blocked, "b1 writable, b1 read-only").await;
    fixture.base.cluster().broken.clear();
    fixture.expect(Writable, WHOLE_RESCUE).await;
}

#[tokio::test(start_paused = true)]
async fn signal_leaves_no_window_open_and_the_next_run_continues() {
    let mut fixture = RescueFixture::new();
    let signal = async {
        sleep(Duration::from_secs(1)).await;
        fixture.base.choices.stop.cancel();
    };
    tokio::join!(fixture.expect(Interrupted, "b1 writable, trim 3"), signal);
    assert_eq!(fixture.base.cluster().b1().status.read_only, Some(true));
    fixture.base.choices = Default::default();
    fixture.expect(Writable, "b1 gc, trim 2, trim 1, b1 gc, b1 resume").await;
}

#[tokio::test(start_paused = true)]
async fn failed_compaction_stops_the_rescue_and_is_not_retried() {
    let fixture = RescueFixture::new();
    fixture.base.cluster().b1().logs.insert("/d0/current/9.log".into(), (LOG_SIZE, Stage::Major));
    fixture.base.cluster().b1().fails_to_compact = true;
    fixture.expect(Failed, "b1 resume, b1 compact").await;
    fixture.expect(Blocked, "").await;
    assert_eq!(fixture.window_codes(), "failed-pass");
}

#[tokio::test(start_paused = true)]
async fn action_on_a_shared_backlog_is_complete_only_with_its_sharer() {
    for (sharer, ending) in [("1", Writable), ("unplanned", Incomplete)] {
        let mut fixture = RescueFixture::new();
        (fixture.ensemble, fixture.sharer) = (Some(1), Some(sharer));
        fixture.base.cluster().b1().set_free(0, FREE + 1_000);
        fixture.expect(ending, "trim 3, trim 2, trim 1, b1 gc").await;
    }
}

#[tokio::test(start_paused = true)]
async fn failed_action_makes_the_rescue_incomplete() {
    let mut fixture = RescueFixture::new();
    fixture.ensemble = Some(1);
    fixture.failures.set(1);
    fixture.base.cluster().b1().set_free(0, FREE + 1_000);
    fixture.expect(Incomplete, "trim 2, trim 1, b1 gc").await;
}

#[tokio::test(start_paused = true)]
async fn passes_that_bookies_start_by_themselves_only_delay_the_rescue() {
    let fixture = RescueFixture::new();
    fixture.base.cluster().bookies.iter_mut().for_each(|bookie| bookie.is_forced = true);
    let own_pass = async {
        sleep(Duration::from_secs(31)).await;
        fixture.base.cluster().b1().finish_pass();
    };
    tokio::join!(fixture.expect(Writable, WHOLE_RESCUE), own_pass);
    let overrides = fixture.base.records().into_iter().map(|record| record.body["compaction"]["overridden"][0].clone());
    assert_eq!(overrides.filter(|reason| reason["rule"] == "busy").count(), 2, "the intent and the outcome");
}

#[tokio::test(start_paused = true)]
async fn no_pass_follows_an_unplanned_deletion() {
    let mut fixture = RescueFixture::new();
    fixture.reasons.push(crate::conclusion::reason("unplanned", "a ledger is gone"));
    fixture.expect(Stopped, "b1 writable, trim 3").await;
    let stop =
        Stop { target: "pulsar".into(), decision: uuid::Uuid::nil(), subject: "3".into(), found: "a loss".into() };
    Stops(&Scans::new(fixture.base.store.clone())).add(&stop).await.unwrap();
    fixture.expect(Stopped, "").await;
}

#[tokio::test(start_paused = true)]
async fn stopped_or_unreadable_bookie_is_no_success() {
    let fixture = RescueFixture::new();
    fixture.base.cluster().b1().entry.registration = Registration::Stopped;
    fixture.expect(Blocked, "").await;

    let fixture = RescueFixture::new();
    fixture.base.cluster().b1().fill(2 * FREE);
    fixture.base.cluster().fail("b1 http");
    fixture.expect(Incomplete, "trim 3, trim 2, trim 1").await;
}

#[tokio::test(start_paused = true)]
async fn flush_of_older_entries_does_not_end_a_window() {
    let fixture = RescueFixture::new();
    fixture.base.cluster().b1().cached = FREE / 2;
    fixture.base.cluster().hooks.insert("b1 writable", |c| c.b1().set_free(0, FREE / 2));
    fixture.expect(Writable, WHOLE_RESCUE).await;
}

#[tokio::test(start_paused = true)]
async fn interrupted_pass_without_a_gain_costs_no_restart() {
    let mut fixture = RescueFixture::new();
    fixture.base.remote = Some(Vec::new());
    fixture.base.cluster().b1().is_slow = true;
    let passes = "b1 gc, b1 resume, b1 compact";
    fixture.expect(Interrupted, passes).await;
    fixture.base.cluster().b1().is_slow = false;
    fixture.base.cluster().b1().finish_pass();
    fixture.expect(Writable, &format!("{passes}, b1 writable, trim 3, trim 2, trim 1, {passes}")).await;
}

#[tokio::test(start_paused = true)]
async fn changed_topic_is_trimmed_only_within_the_approved_plan() {
    for (now, ending, rest) in [(4, Writable, ", trim 3, b1 gc"), (6, Incomplete, "")] {
        let fixture = RescueFixture::new();
        fixture.last_ledger.set([5, now]);
        fixture.expect(ending, &format!("b1 writable, trim 2, trim 1, b1 gc{rest}")).await;
        assert!(fixture.listed_effects.borrow().iter().all(|effects| effects.says == "5"));
    }
}

#[tokio::test(start_paused = true)]
async fn bookie_that_stays_nearly_full_gets_advice() {
    let fixture = RescueFixture::new();
    fixture.base.cluster().b1().set_free(0, 5_000);
    fixture.expect(Writable, WHOLE_RESCUE).await;
    assert_eq!(fixture.add_bytes(), Some(5_556));
}

#[tokio::test(start_paused = true)]
async fn dry_run_promises_no_pass_that_would_be_refused() {
    type Case = (fn(&mut Cluster), Ending);
    let cases: [Case; 2] = [
        (|c| c.b1().set("persistBookieStatusEnabled", "true"), Blocked),
        (
            |c| {
                c.b1().fill(2 * FREE);
                c.fail("b1 compacting");
            },
            Incomplete,
        ),
    ];
    for (change, ending) in cases {
        let mut fixture = RescueFixture::new();
        (fixture.ensemble, fixture.base.remote, fixture.base.options.mode) = (Some(1), Some(Vec::new()), Mode::DryRun);
        change(&mut fixture.base.cluster());
        fixture.expect(ending, "").await;
        fixture.base.options.mode = Mode::Apply;
        fixture.expect(ending, "trim 3, trim 2, trim 1").await;
    }
}

#[tokio::test(start_paused = true)]
async fn changed_topic_that_cannot_be_read_again_is_reported() {
    let fixture = RescueFixture::new();
    fixture.last_ledger.set([5, UNREADABLE]);
    fixture.expect(Writable, "b1 writable, trim 2, trim 1, b1 gc").await;
    let has_warning = |event: &Event| matches!(event, Event::Actions(report) if report.warnings == ["unreadable"]);
    assert!(fixture.events.borrow().iter().any(has_warning));
}
