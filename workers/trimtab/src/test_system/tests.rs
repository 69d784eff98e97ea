//! The commands and the API, on a system that neither of them names.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use trimtab_audit::internal::list_actions;
use trimtab_events::Proposed;
use trimtab_executor::internal::PastAction;
use trimtab_runtime::journal;

use crate::api::{AuditLog, Client, ErrorKind, Plan, Scope, Settings, Status};
use crate::cli::{Exit, run_for_test};
use crate::config::ProcessConfig;
use crate::process::Process;
use crate::wiring::{STORE_FILE, StoreAccess};

const QUEUES: [&str; 3] = ["mail", "news", "print"];
const RULES: &str = "rules = [{ ttl = '1d', override = true, allow_unguarded = true }]";

/// Each queue has 3 old and 2 new messages of 100 bytes.
struct Fixture(tempfile::TempDir);

impl Fixture {
    fn new() -> Fixture {
        let fixture = Fixture(tempfile::tempdir().unwrap());
        for queue in QUEUES.map(|queue| fixture.path("spool").join(queue)) {
            std::fs::create_dir_all(&queue).unwrap();
            for (sequence, hours) in (1..).zip([50, 40, 30, 2, 1]) {
                let file = std::fs::File::create(queue.join(sequence.to_string())).unwrap();
                file.set_len(100).unwrap();
                file.set_modified(SystemTime::now() - Duration::from_hours(hours)).unwrap();
            }
        }
        fixture
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn configure(&self, keys: &str) -> PathBuf {
        std::fs::write(self.path("t.toml"), format!("state_dir = 'state'\ncaps.max_share = 1.0\n{keys}\n{RULES}"))
            .unwrap();
        self.path("t.toml")
    }

    fn client(&self, keys: &str) -> (Client, AuditLog) {
        let target = format!("{keys}\n[targets.east]\nsystem = 'spool'\nspool.directory = {:?}", self.path("spool"));
        let settings = Settings::load(self.configure(&target)).unwrap();
        assert_eq!(settings.targets().collect::<Vec<_>>(), ["east"]);
        (Client::new(&settings, "east").unwrap(), AuditLog::open(&settings).unwrap())
    }

    fn audit_files(&self) -> Vec<PathBuf> {
        journal::list_files(&self.path("state/audit")).unwrap()
    }

    fn messages(&self) -> [usize; 3] {
        QUEUES.map(|queue| super::list(&self.path("spool").join(queue)).count())
    }
}

#[test]
fn commands_and_workers_serve_a_registered_system() {
    let fixture = Fixture::new();
    let (config, from) = (fixture.configure(""), format!("--from=spool:{}", fixture.path("spool").display()));
    let run = |words: &[&str]| run_for_test(&[words, &["--config", config.to_str().unwrap()]].concat());
    assert_eq!(run(&["doctor", &from]).unwrap(), Exit::Done);
    assert_eq!(run(&["protect", "mail", "--by", "legal"]).unwrap(), Exit::Done);
    assert_eq!(run(&["plan", &from, "--detailed-exitcode"]).unwrap(), Exit::Changes);
    assert_eq!(run(&["run", &from, "--apply", "--max-acts", "1"]).unwrap(), Exit::Stopped);
    assert_eq!(fixture.messages(), [5, 5, 5]);
    assert_eq!(run(&["run", &from, "--apply"]).unwrap(), Exit::Done);
    assert_eq!(fixture.messages(), [5, 2, 2]);
    assert_eq!(run(&["audit", "verify"]).unwrap(), Exit::Done);
    let refused = run(&["snapshot", &from, "-o", fixture.path("out").to_str().unwrap()]).unwrap_err();
    assert!(refused.to_string().contains("cannot save Spool"), "{refused}");
}

#[tokio::test]
async fn saved_plan_respects_exclusions_and_later_protections() {
    let fixture = Fixture::new();
    let (client, log) = fixture.client("");
    client.plan(&Scope::all().exclude("news")).await.unwrap().save(fixture.path("plan")).unwrap();
    let plan = Plan::load(fixture.path("plan")).unwrap();
    assert_eq!((plan.totals().actions(), plan.totals().bytes(), plan.totals().is_complete()), (2, Some(600), true));
    client.protect("mail", "legal", None).await.unwrap();
    let outcomes = client.apply(&plan, "storage").await.unwrap();
    let mut results: Vec<_> = outcomes.iter().map(|one| (one.subject(), one.status(), one.freed_bytes())).collect();
    results.sort_by_key(|result| result.0);
    assert_eq!(results, [("mail", Status::Skipped, Some(0)), ("print", Status::Done, Some(300))]);
    assert_eq!(fixture.messages(), [5, 5, 2]);

    client.unprotect("mail", "legal").await.unwrap();
    client.apply(&plan, "storage").await.unwrap();
    assert_eq!(fixture.messages(), [2, 5, 2]);
    let mut records = Vec::new();
    log.records(|record| records.push(record)).unwrap();
    let count = |kind| records.iter().filter(|record| record.kind() == kind).count();
    assert_eq!(["protect", "approve", "intent"].map(count), [2, 2, 2]);
    assert_eq!(log.verify().unwrap(), records.len() as u64);
}

#[tokio::test]
async fn refused_calls_have_a_kind_and_change_nothing() {
    let (fixture, other) = (Fixture::new(), Fixture::new());
    let (client, log) = fixture.client("caps.max_acts = 2");
    assert_eq!(log.verify().unwrap_err().kind(), ErrorKind::Invalid);
    let (large, small) = (client.plan(&Scope::all()).await.unwrap(), client.plan(&Scope::topic("mail")).await.unwrap());
    assert_eq!(client.apply(&large, "storage").await.unwrap_err().kind(), ErrorKind::LimitExceeded);
    for error in [
        client.apply(&small, " ").await.unwrap_err(),
        other.client("").0.apply(&small, "storage").await.unwrap_err(),
        client.protect("persistent://a/b/c", "legal", None).await.unwrap_err(),
        client.protect("mail", "legal", Some(SystemTime::UNIX_EPOCH)).await.unwrap_err(),
        client.unprotect("mail", "legal").await.unwrap_err(),
        client.undo("7", "storage").await.unwrap_err(),
        Plan::load(fixture.path("t.toml")).unwrap_err(),
    ] {
        assert_eq!(error.kind(), ErrorKind::Invalid, "{error}");
    }
    let unwritable = small.save(fixture.path("missing/plan")).unwrap_err();
    assert!(std::error::Error::source(&unwritable).unwrap().is::<std::io::Error>());
    client.stop();
    assert_eq!(client.apply(&small, "storage").await.unwrap_err().kind(), ErrorKind::Interrupted);
    assert_eq!([fixture.messages(), other.messages()], [[5; 3]; 2]);
}

#[tokio::test]
async fn unmeasured_bytes_are_unknown() {
    let fixture = Fixture::new();
    std::fs::rename(fixture.path("spool/news"), fixture.path("spool").join(super::UNMEASURED)).unwrap();
    let (client, _) = fixture.client("");
    let outcomes = client.apply(&client.plan(&Scope::all()).await.unwrap(), "storage").await.unwrap();
    let expected = BTreeMap::from([("mail", Some(300)), ("print", Some(300)), (super::UNMEASURED, None)]);
    assert!(outcomes.iter().all(|one| one.status() == Status::Done), "{outcomes:?}");
    assert_eq!(BTreeMap::from_iter(outcomes.iter().map(|one| (one.subject(), one.freed_bytes()))), expected);
    let listed = list_actions(&fixture.audit_files(), "").unwrap();
    let listed = listed.iter().map(|one| (one.subject.as_str(), one.bytes.map(i64::unsigned_abs)));
    assert_eq!(BTreeMap::from_iter(listed), expected);
}

#[tokio::test]
async fn skipped_repetition_does_not_hide_an_action_from_undo() {
    let fixture = Fixture::new();
    let (client, _) = fixture.client("");
    let scope = Scope::topic("mail");
    let (first, second) = (client.plan(&scope).await.unwrap(), client.plan(&scope).await.unwrap());
    let done = client.apply(&first, "storage").await.unwrap().remove(0);
    let skipped = client.apply(&second, "storage").await.unwrap().remove(0);
    assert_eq!((done.status(), skipped.status(), skipped.id()), (Status::Done, Status::Skipped, done.id()));
    let found = PastAction::find(&fixture.audit_files(), done.id().parse().unwrap()).unwrap().unwrap();
    assert_eq!((found.outcome.status, found.outcome.freed_bytes), (trimtab_events::Status::Done, 300));
}

#[tokio::test]
async fn archived_records_do_not_count_as_verified() {
    let fixture = Fixture::new();
    let (client, log) = fixture.client("audit.segment_size = '1KiB'");
    client.apply(&client.plan(&Scope::all()).await.unwrap(), "storage").await.unwrap();
    let before = log.verify().unwrap();
    for file in fixture.audit_files() {
        journal::archive(&file, &fixture.path("archive"), |_| None).unwrap();
    }
    let mut remaining = 0;
    log.records(|_| remaining += 1).unwrap();
    assert!(remaining < before, "nothing was archived");
    assert_eq!(log.verify().unwrap(), remaining);
}

#[tokio::test]
async fn scan_that_cannot_be_remembered_is_an_error() {
    let fixture = Fixture::new();
    let (client, _) = fixture.client("");
    client.plan_and_remember(&Scope::all()).await.unwrap();
    let config = ProcessConfig::load(Some(&fixture.path("t.toml"))).unwrap();
    let holder = Process::open_store(config, StoreAccess::Exclusive).await.unwrap();
    assert_eq!(client.plan_and_remember(&Scope::all()).await.unwrap_err().kind(), ErrorKind::Failed);
    assert_eq!(client.plan(&Scope::all()).await.unwrap().totals().actions(), 3);
    holder.shut_down().await;
}

#[tokio::test]
async fn protect_reports_a_lost_store() {
    let fixture = Fixture::new();
    let (client, _) = fixture.client("");
    assert_eq!(client.protect("mail", "legal", None).await.unwrap(), None);
    std::fs::remove_file(fixture.path("state").join(STORE_FILE)).unwrap();
    let warning = client.protect("news", "legal", None).await.unwrap();
    assert!(warning.as_ref().is_some_and(|warning| warning.contains("no action runs")), "{warning:?}");
}

#[tokio::test]
async fn plan_warns_of_what_its_totals_omit() {
    let fixture = Fixture::new();
    let mut plan = fixture.client("").0.plan(&Scope::all()).await.unwrap();
    assert_eq!(plan.warnings().count(), 0);
    let document = Arc::make_mut(&mut plan.document);
    document.notes.accounting.get_or_insert_default().possibly_freed_ledgers = 2;
    document.notes.side_effects = Some(Proposed { acts: 0, ledgers: 5, bytes: 1024 });
    let item = &mut document.plan.items[0];
    item.subject = "jetstream://$G/mail".to_owned();
    item.decision.as_mut().unwrap().subject.clone_from(&item.subject);
    assert_eq!(plan.totals().bytes(), None);
    let warnings = plan.warnings().collect::<Vec<_>>().join("\n");
    for expected in ["2 last ledgers", "3 more ledgers", "Mirrors and sources"] {
        assert!(warnings.contains(expected), "{warnings}");
    }
}

/// Runs itself again, because a test cannot set a variable safely.
#[test]
fn variable_that_looks_like_an_exclusion_is_refused() {
    if std::env::var_os("TRIMTAB_EXCLUDE").is_some() {
        let error = Settings::load(Fixture::new().configure("")).unwrap_err();
        return assert!(error.kind() == ErrorKind::Invalid && error.to_string().contains("TRIMTAB_EXCLUDE"), "{error}");
    }
    let mut test = std::process::Command::new(std::env::current_exe().unwrap());
    let output = test.arg("looks_like_an_exclusion").env("TRIMTAB_EXCLUDE", "mail").output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && printed.contains("1 passed"), "{printed}");
}
