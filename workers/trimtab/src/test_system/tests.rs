//! The commands and the API, on a system that neither of them names.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use crate::api::{AuditLog, Client, ErrorKind, Plan, Scope, Settings, Status};
use crate::cli::{Exit, run_for_test};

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
