//! The results of passes, and what later invocations make of them.

use std::path::PathBuf;
use std::time::Duration;

use trimtab_bus::{Expect, Store};
use trimtab_runtime::journal::{Journal, RecordKind};
use trimtab_state::activity::OWN;
use trimtab_target_api::bookie::Registration;
use trimtab_target_api::{Class, Mode};

use super::fake::{CAPACITY, LOG_SIZE, NOW_MS, Stage};
use super::fixture::Fixture;
use crate::compaction::lock::lease_name;
use crate::compaction::{collected_until, compact};
use crate::intents::Intents;

const BOTH: &[&str] = &["b1 gc", "b1 compact"];

fn logs(ids: &[u32]) -> Vec<PathBuf> {
    ids.iter().map(|id| format!("/d0/current/{id}.log").into()).collect()
}

#[tokio::test]
async fn dry_run_forecasts_what_apply_removes_and_writes_nothing() {
    let mut fixture = Fixture::local();
    fixture.options.mode = Mode::DryRun;
    fixture.expect(&[], &["b1 gc planned", "b1 compact planned"]).await;
    let expected: Vec<_> = fixture.reports.iter().map(|report| report.expected.clone().unwrap()).collect();
    assert_eq!((&expected[0].logs, &expected[1].logs, expected[1].freed_bytes), (&logs(&[0]), &logs(&[1, 2]), 1_200));
    assert!(!fixture.path("compact.jsonl").exists());
    assert_eq!(fixture.store.list(OWN, "", None, 10).await.unwrap(), []);

    fixture.options.mode = Mode::Apply;
    fixture.expect_success().await;
    assert_eq!(fixture.reports[1].removed.as_ref().unwrap(), &["1.log", "2.log"]);
    let records = fixture.records();
    let kinds: Vec<_> = records.iter().map(|record| record.kind).collect();
    assert_eq!(kinds, [RecordKind::Intent, RecordKind::Outcome].repeat(2));
    assert_eq!((&records[3].id, &records[3].body["status"]), (&records[2].id, &"done".into()));
}

#[tokio::test]
async fn over_http_bookies_run_in_turn_and_removed_names_are_recorded() {
    let mut fixture = Fixture::remote(&[]);
    let results = ["b1 gc done", "b1 compact done", "b2 gc done", "b2 compact done"];
    fixture.expect(&["b1 gc", "b1 compact", "b2 gc", "b2 compact"], &results).await;
    let outcome = fixture.records().pop().unwrap().body["compaction"].take();
    assert_eq!(outcome["removed"], serde_json::json!(["1.log", "2.log"]));
    assert!(outcome["expected"].is_null());
}

#[tokio::test]
async fn nearly_full_directory_is_not_expected_to_run_major_compaction() {
    let mut fixture = Fixture::local();
    fixture.cluster().b1().add_directory(1, CAPACITY / 2);
    fixture.cluster().b1().logs.insert("/d1/current/2.log".into(), (LOG_SIZE, Stage::Major));
    fixture.cluster().b1().set_free(0, CAPACITY * 8 / 100);
    fixture.expect_success().await;
    let expected = fixture.reports[1].expected.clone().unwrap().logs;
    assert_eq!(expected, ["/d0/current/1.log", "/d1/current/2.log"].map(PathBuf::from));
}

async fn failed_pass() -> Fixture {
    let mut fixture = Fixture::local();
    fixture.cluster().b1().fails_to_compact = true;
    fixture.expect(BOTH, &["b1 gc done", "b1 compact failed logs-remain"]).await;
    assert_eq!(fixture.reports[1].remaining, Some(logs(&[1, 2])));
    fixture.cluster().b1().fails_to_compact = false;
    fixture
}

#[tokio::test]
async fn failed_pass_is_not_retried_until_the_bookie_has_restarted() {
    let losses: [fn(&mut Fixture); 2] = [|f| f.lose_audit_log(), |f| f.store = Default::default()];
    for lose in losses {
        let mut fixture = failed_pass().await;
        lose(&mut fixture);
        (fixture.options.resume, fixture.options.give_up_undo) = (true, true);
        fixture.cluster().now_ms += 86_400_000;
        fixture.cluster().b1().make_read_only();
        fixture.expect(&[], &["b1 gc refused failed-pass"]).await;
        fixture.remote = Some(vec!["b1".to_owned()]);
        fixture.expect(&[], &["b1 gc refused failed-pass"]).await;

        fixture.restart();
        fixture.cluster().fail("b1 started");
        fixture.expect(&[], &["b1 gc refused failed-pass"]).await;
        fixture.cluster().broken.clear();
        fixture.options.resume = false;
        fixture.expect_success().await;
    }
}

#[tokio::test]
async fn without_an_earlier_start_time_a_restart_must_be_clearly_later() {
    let mut fixture = Fixture::local();
    fixture.cluster().b1().started_ms = None;
    fixture.cluster().b1().fails_to_compact = true;
    fixture.expect(BOTH, &["b1 gc done", "b1 compact failed logs-remain"]).await;
    fixture.cluster().b1().fails_to_compact = false;
    // The same process, by a clock that is ahead.
    fixture.cluster().b1().started_ms = Some(NOW_MS + 300_000);
    fixture.expect(&[], &["b1 gc refused failed-pass"]).await;
    fixture.cluster().now_ms += 300_000;
    fixture.restart();
    fixture.expect(&["b1 compact"], &["b1 gc unneeded", "b1 compact done"]).await;
}

#[tokio::test]
async fn pass_during_which_the_disk_filled_fails_even_if_the_logs_are_gone() {
    for mut fixture in [Fixture::local(), Fixture::remote(&["b1"])] {
        fixture.cluster().hooks.insert("b1 compact", |c| c.b1().set_free(0, 0));
        fixture.expect(BOTH, &["b1 gc done", "b1 compact failed full-disk"]).await;
        fixture.cluster().b1().set_free(0, CAPACITY / 2);
        fixture.expect(&[], &["b1 gc refused failed-pass"]).await;
    }
}

#[tokio::test]
async fn filling_disk_is_reported_before_the_pass_ends_and_remembered() {
    let mut fixture = Fixture::remote(&["b1"]);
    fixture.options.timeout = Duration::MAX;
    fixture.cluster().b1().is_slow = true;
    fixture.cluster().hooks.insert("b1 compact", |c| c.b1().set_free(0, 0));
    fixture.expect(BOTH, &["b1 gc done", "b1 compact pending full-disk"]).await;
    fixture.cluster().b1().set_free(0, CAPACITY / 2);
    fixture.cluster().b1().finish_pass();
    fixture.expect(&[], &["b1 compact failed full-disk", "b1 gc refused earlier-pass"]).await;
}

#[tokio::test]
async fn failure_starts_no_other_bookie() {
    let mut fixture = Fixture::remote(&[]);
    fixture.cluster().hooks.insert("b1 compact", |c| c.b1().restart(NOW_MS));
    fixture.expect(BOTH, &["b1 gc done", "b1 compact failed interrupted", "b2 gc refused earlier-pass"]).await;
    let results = ["b1 gc refused failed-pass", "b2 gc done", "b2 compact done"];
    fixture.expect(&["b2 gc", "b2 compact"], &results).await;
}

async fn pending_pass() -> Fixture {
    let mut fixture = Fixture::local();
    fixture.cluster().b1().is_slow = true;
    fixture.expect(BOTH, &["b1 gc done", "b1 compact pending timeout"]).await;
    fixture.remote = Some(vec!["b2".to_owned()]);
    fixture
}

#[tokio::test]
async fn pending_pass_blocks_other_bookies_until_it_is_verified() {
    let losses: [fn(&mut Fixture); 2] = [|f| f.lose_audit_log(), |f| f.store = Default::default()];
    for lose in losses {
        let mut fixture = pending_pass().await;
        assert_eq!(fixture.activity().collected_until().await.unwrap(), Some(NOW_MS + 900_000));
        assert_eq!(collected_until(&fixture.path(""), None).unwrap(), Some(NOW_MS + 900_000));
        lose(&mut fixture);
        fixture.expect(&[], &["b1 compact pending timeout", "b2 gc refused earlier-pass"]).await;
        fixture.cluster().b1().finish_pass();
        fixture.cluster().fail("b1 compacting");
        fixture.expect(&[], &["b1 compact pending unknown", "b2 gc refused earlier-pass"]).await;
        fixture.cluster().broken.clear();
        fixture.expect(&["b2 gc", "b2 compact"], &["b1 compact done", "b2 gc done", "b2 compact done"]).await;
        fixture.expect(&["b2 gc", "b2 compact"], &["b2 gc done", "b2 compact done"]).await;
    }
}

#[tokio::test]
async fn pending_pass_that_left_its_logs_fails_later() {
    for (registration, code) in [(Registration::Writable, "logs-remain"), (Registration::Stopped, "interrupted")] {
        let mut fixture = pending_pass().await;
        fixture.lose_audit_log();
        fixture.cluster().b1().is_forced = false;
        fixture.cluster().b1().entry.registration = registration;
        let results = [&format!("b1 compact failed {code}"), "b2 gc refused earlier-pass"];
        for mode in [Mode::DryRun, Mode::Apply] {
            fixture.options.mode = mode;
            fixture.expect(&[], &results).await;
        }
        // A lost session is no restart.
        fixture.cluster().b1().entry.registration = Registration::Writable;
        fixture.remote = None;
        fixture.expect(&[], &["b1 gc refused failed-pass"]).await;
    }
}

#[tokio::test]
async fn open_intent_is_verified_and_never_sent_again() {
    for (has_run, result) in [(true, "b1 compact done"), (false, "b1 compact failed logs-remain")] {
        let mut fixture = Fixture::local();
        fixture.options.timeout = Duration::MAX;
        fixture.cluster().b1().is_slow = true;
        let (parts, mut ignore) = (fixture.parts(), |_| ());
        let is_sent = async {
            while fixture.cluster().requests.len() < 2 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        // Dropping the future is a crash.
        tokio::select! {
            result = compact(&parts, &mut ignore) => panic!("{result:?}"),
            () = is_sent => {}
        }
        assert_eq!(fixture.records().last().unwrap().kind, RecordKind::Intent);
        std::fs::copy(fixture.path("compact.jsonl"), fixture.path("copy")).unwrap();
        let journal = Journal::open(&fixture.path("copy"), trimtab_runtime::clock::Clock::fixed(0)).unwrap();
        let executor = Intents::load(journal.into(), "pulsar", Some("east")).unwrap();
        assert!(executor.open_keys().is_empty());

        fixture.store.lose_lease(&lease_name("instance"));
        fixture.cluster().requests.clear();
        fixture.cluster().b1().fails_to_compact = !has_run;
        fixture.cluster().b1().finish_pass();
        let rest: &[&str] =
            if has_run { &["b1 gc unneeded", "b1 compact unneeded"] } else { &["b1 gc refused earlier-pass"] };
        fixture.expect(&[], &[&[result], rest].concat()).await;
        let records = fixture.records();
        assert_eq!((records.last().unwrap().kind, &records.last().unwrap().id), (RecordKind::Outcome, &records[2].id));
    }
}

#[tokio::test]
async fn request_without_a_reply_is_pending_and_a_rejected_one_fails() {
    let mut fixture = Fixture::local();
    fixture.cluster().fail("b1 compact");
    fixture.expect(BOTH, &["b1 gc done", "b1 compact pending call"]).await;
    fixture.cluster().broken.clear();
    fixture.expect(&[], &["b1 compact failed logs-remain", "b1 gc refused earlier-pass"]).await;

    let mut fixture = Fixture::local();
    fixture.cluster().broken.insert("b1 gc", Class::Refused);
    fixture.expect(&["b1 gc"], &["b1 gc failed call"]).await;
    fixture.expect(&[], &["b1 gc refused failed-pass"]).await;
}

#[tokio::test]
async fn no_request_is_sent_if_the_memory_of_earlier_passes_is_unreadable() {
    let fixture = failed_pass().await;
    let path = fixture.path("compact.jsonl");
    std::fs::write(&path, std::fs::read_to_string(&path).unwrap().replacen("failed-pass", "full-disk", 1)).unwrap();
    fixture.restart();
    compact(&fixture.parts(), &mut |_| ()).await.unwrap_err();

    fixture.lose_audit_log();
    for document in fixture.store.list(OWN, "compaction.", None, 10).await.unwrap() {
        fixture.store.put(OWN, &document.key, b"{", Expect::Anything).await.unwrap();
    }
    compact(&fixture.parts(), &mut |_| ()).await.unwrap_err();
    assert!(fixture.cluster().requests.is_empty());
}

#[tokio::test]
async fn request_that_may_not_have_arrived_is_not_done() {
    let mut fixture = Fixture::remote(&["b1"]);
    fixture.cluster().fail("b1 compact");
    fixture.expect(BOTH, &["b1 gc done", "b1 compact pending call"]).await;
    fixture.cluster().broken.clear();
    fixture.expect(&[], &["b1 compact failed unverified", "b1 gc refused earlier-pass"]).await;
}

#[tokio::test]
async fn later_verification_does_not_confuse_logs_of_the_same_name() {
    let mut fixture = Fixture::local();
    fixture.cluster().b1().add_directory(1, CAPACITY / 2);
    let twins = ["/d1/current/1.log", "/d1/current/2.log"].map(|log| (log.into(), (LOG_SIZE, Stage::Never)));
    fixture.cluster().b1().logs.extend(twins);
    fixture.cluster().b1().is_slow = true;
    fixture.expect(BOTH, &["b1 gc done", "b1 compact pending timeout"]).await;
    fixture.cluster().b1().logs.retain(|log, _| log.starts_with("/d0"));
    fixture.cluster().b1().is_forced = false;
    fixture.expect(&[], &["b1 compact failed logs-remain", "b1 gc refused earlier-pass"]).await;
}

#[tokio::test]
async fn logs_that_remain_only_in_a_copy_of_the_directory_are_no_failure() {
    let mut fixture = Fixture::local();
    fixture.cluster().b1().fails_to_compact = true;
    fixture.cluster().hooks.insert("b1 compact", |c| c.b1().listed = Some(vec!["3.log".to_owned()]));
    fixture.expect_success().await;
}
