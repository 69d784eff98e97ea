//! Tries every operation as each user of the shipped configuration, on a real server. Only the role's own operations
//! may succeed.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use nkeys::KeyPair;
use serde_json::{Value, json};
use trimtab_tests::eventually::LIMIT;
use trimtab_tests::nats::ROLES;

use super::shipped::ShippedServer;

/// A subject, and the users that may publish or subscribe to it.
struct Operation {
    subject: String,
    allowed: BTreeSet<&'static str>,
}

fn op(all: &mut Vec<Operation>, subject: impl Into<String>, allowed: &[&'static str]) {
    all.push(Operation { subject: subject.into(), allowed: allowed.iter().copied().collect() });
}

/// The role, stream and consumer of each queue.
const QUEUES: [(&str, &str, &str); 9] = [
    ("scanner", "TT_REQ", "scanner"),
    ("decider", "TT_CAND", "decider"),
    ("executor", "TT_DEC", "executor"),
    ("scanner", "TT_REQ", "scanner-east"),
    ("decider", "TT_CAND", "decider-east"),
    ("executor", "TT_DEC", "executor-east"),
    ("audit", "TT_RES", "audit"),
    ("recover", "TT_REP", "finisher-lane"),
    ("recovery", "TT_JOB", "recovery-lane"),
];

/// The read-only console, and the console that can approve plans.
const CONSOLES: [&str; 2] = ["console", "approver"];

const STREAMS: [&str; 18] = [
    "TT_REQ",
    "TT_CAND",
    "TT_DEC",
    "TT_RES",
    "TT_REP",
    "TT_JOB",
    "TT_DLQ",
    "TT_ADV",
    "KV_tt_lease",
    "KV_tt_scans",
    "KV_tt_limits",
    "KV_tt_history",
    "KV_tt_marks",
    "KV_tt_own",
    "KV_tt_protected",
    "KV_tt_recoveries",
    "KV_tt_sightings",
    "KV_tt_disks",
];

/// Every family of subjects.
fn publishes() -> Vec<Operation> {
    let mut all = Vec::new();
    // Events.
    op(&mut all, "trimtab.req.t", &["scanner", "operator", "approver"]);
    op(&mut all, "trimtab.cand.t.ledger.0", &["scanner", "operator", "approver"]);
    op(&mut all, "trimtab.dec.t.trim.0.k", &["decider", "operator", "approver"]);
    for status in ["done", "pending", "marked"] {
        op(&mut all, format!("trimtab.res.t.{status}"), &["executor", "operator", "approver"]);
    }
    for status in ["skipped", "failed"] {
        op(&mut all, format!("trimtab.res.t.{status}"), &["executor", "recover", "operator", "approver"]);
    }
    for kind in ["report", "cleared"] {
        op(&mut all, format!("trimtab.res.t.{kind}"), &["scanner", "operator", "approver"]);
    }
    op(&mut all, "trimtab.res.t.record", &["scanner", "executor", "operator", "approver"]);
    op(&mut all, "trimtab.res.lane.recovered", &["recover", "operator", "approver"]);
    op(&mut all, "trimtab.job.lane.0.k", &["recover", "operator", "approver"]);
    op(&mut all, "trimtab.rep.lane.verified", &["recovery", "operator", "approver"]);
    op(&mut all, "trimtab.scan.request", &["operator"]);
    op(&mut all, "trimtab.scan.request.east", &["operator"]);
    for (role, stage) in [
        ("scanner", "scanner"),
        ("decider", "decider"),
        ("executor", "executor"),
        ("audit", "audit"),
        ("recover", "finisher"),
        ("recovery", "recovery"),
    ] {
        op(&mut all, format!("trimtab.dlq.{stage}.t"), &[role, "admin"]);
    }
    // Replies to other users, and unused subjects.
    for subject in
        ["_INBOX.x.1", "_INBOX_executor.x.1", "trimtab", "trimtab.x", "a", "$SYS.REQ.SERVER.PING", "$JS.FC.x"]
    {
        op(&mut all, subject, &[]);
    }
    for verb in ["PING", "INFO", "STATS"] {
        op(&mut all, format!("$SRV.{verb}"), &["operator", "observer"]);
    }
    op(&mut all, "trimtab.status.executor", &["operator", "observer"]);
    // Documents.
    for (key, allowed) in [
        ("lease.scan=t", &["scanner"][..]),
        ("lease.compaction.x", &["scanner", "executor"]),
        ("scans.leader.t", &["scanner"]),
        ("scans.progress.x", &["scanner"]),
        ("scans.shards.x.1.0", &["scanner"]),
        ("scans.gate.x", &["scanner", "operator", "approver"]),
        ("scans.last.x", &["scanner"]),
        ("scans.due.x", &["scanner"]),
        ("scans.revisit.x", &["scanner", "executor"]),
        ("scans.budget.x", &["executor", "scanner"]),
        ("scans.tally.x.0", &["audit", "scanner"]),
        ("scans.other", &[]),
        ("limits.t", &["scanner", "executor", "operator", "console", "approver"]),
        ("history.t.x", &["scanner"]),
        ("sightings.t.x", &["scanner"]),
        ("marks.t.x", &["scanner", "executor"]),
        ("own.t.x", &["scanner", "executor"]),
        ("own.bus.targets", &["scanner", "executor", "admin"]),
        ("own.woken=t", &["scanner", "executor", "operator", "console", "approver"]),
        ("protected.t.x", &["executor", "operator", "approver"]),
        ("recoveries.x", &["recover"]),
        ("disks.report.files.x", &["disk"]),
        ("disks.history.x", &["disk"]),
        ("other.x", &[]),
    ] {
        op(&mut all, format!("$KV.tt_{key}"), allowed);
    }
    // Queues.
    for (role, stream, consumer) in QUEUES {
        op(&mut all, format!("$JS.API.CONSUMER.MSG.NEXT.{stream}.{consumer}"), &[role, "admin"]);
        op(&mut all, format!("$JS.ACK.{stream}.{consumer}.1.1.1.1.1"), &[role]);
        op(&mut all, format!("$JS.ACK._.x.{stream}.{consumer}.1.1.1.1.1"), &[role]);
        let mut info_users = vec![role, "admin", "operator", "observer"];
        info_users.extend(CONSOLES.iter().filter(|_| consumer == "audit"));
        op(&mut all, format!("$JS.API.CONSUMER.INFO.{stream}.{consumer}"), &info_users);
        let mut listers = vec!["admin", "operator", "observer"];
        listers.extend([role].iter().filter(|role| ["scanner", "decider", "executor"].contains(role)));
        op(&mut all, format!("$JS.API.CONSUMER.NAMES.{stream}"), &listers);
        let lane = consumer.ends_with("-lane");
        let subject = format!("trimtab.{}.lane.>", stream.trim_start_matches("TT_").to_lowercase());
        let creators: &[&str] = if lane { &[role, "admin"] } else { &["admin"] };
        op(&mut all, format!("$JS.API.CONSUMER.CREATE.{stream}.{consumer}.{subject}"), creators);
        for call in ["DURABLE.CREATE", "DELETE", "PAUSE", "RESET", "UNPIN", "LEADER.STEPDOWN"] {
            op(&mut all, format!("$JS.API.CONSUMER.{call}.{stream}.{consumer}"), &["admin"]);
        }
        op(&mut all, format!("$JS.API.CONSUMER.CREATE.{stream}.x"), &["admin"]);
        op(&mut all, format!("$JS.API.CONSUMER.CREATE.{stream}"), &["admin"]);
    }
    op(&mut all, "$JS.API.CONSUMER.MSG.NEXT.TT_ADV.janitor", &["admin"]);
    op(&mut all, "$JS.ACK.TT_ADV.janitor.1.1.1.1.1", &["admin"]);
    // Streams.
    for stream in STREAMS {
        for call in ["CREATE", "UPDATE", "DELETE", "PURGE", "SNAPSHOT", "RESTORE", "LEADER.STEPDOWN"] {
            op(&mut all, format!("$JS.API.STREAM.{call}.{stream}"), &["admin"]);
        }
        let deleters: &[&str] = if stream == "TT_DLQ" { &["admin", "operator", "approver"] } else { &["admin"] };
        op(&mut all, format!("$JS.API.STREAM.MSG.DELETE.{stream}"), deleters);
        // A direct get sends the raw message to any reply subject, so only the administrator may use it.
        op(&mut all, format!("$JS.API.DIRECT.GET.{stream}"), &["admin"]);
        op(&mut all, format!("$JS.API.DIRECT.GET.{stream}.x"), &["admin"]);
        let (mut readers, mut info_users) = (vec!["admin"], vec!["admin", "observer", "operator"]);
        let also: (&[&str], &[&str]) = match stream {
            "TT_DLQ" => (&["operator"], &[]),
            "TT_REP" => (&[], &["recover"]),
            "TT_JOB" => (&[], &["recovery"]),
            "KV_tt_scans" => (&["scanner", "executor", "audit", "operator"], &["scanner"]),
            "KV_tt_marks" | "KV_tt_own" | "KV_tt_history" => (&["scanner", "executor", "operator"], &["scanner"]),
            "KV_tt_protected" => {
                (&["scanner", "executor", "operator", "disk"], &["scanner", "executor", "operator", "disk"])
            }
            "KV_tt_sightings" => (&["scanner"], &["scanner"]),
            "KV_tt_limits" => (&["scanner", "executor", "operator"], &[]),
            "KV_tt_disks" => (&["disk", "executor"], &[]),
            "KV_tt_lease" => (&["scanner", "executor"], &[]),
            _ => (&[], &[]),
        };
        readers.extend(also.0);
        info_users.extend(also.1);
        // Consoles may read what their pages show, but no work queue.
        let shown = ["TT_RES", "TT_DLQ"].contains(&stream) || stream.starts_with("KV_") && stream != "KV_tt_lease";
        readers.extend(CONSOLES.iter().filter(|_| shown));
        let listed = !["KV_tt_limits", "KV_tt_history", "KV_tt_sightings"].contains(&stream);
        info_users.extend(CONSOLES.iter().filter(|_| shown && listed));
        op(&mut all, format!("$JS.API.STREAM.MSG.GET.{stream}"), &readers);
        op(&mut all, format!("$JS.API.STREAM.INFO.{stream}"), &info_users);
    }
    for call in ["INFO", "STREAM.NAMES", "STREAM.LIST", "CONSUMER.LIST.TT_DEC"] {
        op(&mut all, format!("$JS.API.{call}"), &["admin", "observer"]);
    }
    for call in [
        "SERVER.REMOVE",
        "META.LEADER.STEPDOWN",
        "ACCOUNT.PURGE.TRIMTAB",
        "STREAM.CREATE.SRC",
        "STREAM.TEMPLATE.CREATE.x",
    ] {
        op(&mut all, format!("$JS.API.{call}"), &["admin"]);
    }
    all
}

/// Permitted subscriptions. No user may subscribe to events, documents, acknowledgements or another user's replies.
fn subscriptions() -> Vec<Operation> {
    let mut all = Vec::new();
    for role in ROLES {
        op(&mut all, format!("_INBOX_{role}.x.*"), &[role]);
    }
    op(&mut all, "_INBOX.>", &["admin"]);
    let workers = ["scanner", "decider", "executor", "audit", "recovery", "console", "approver"];
    op(&mut all, "$SRV.PING", &workers);
    op(&mut all, "$SRV.INFO.trimtab-decider.x", &workers);
    for role in workers.into_iter().filter(|role| !CONSOLES.contains(role)) {
        op(&mut all, format!("trimtab.status.{role}"), &[role]);
    }
    // Both kinds of console use the same status subject.
    op(&mut all, "trimtab.status.console", &CONSOLES);
    op(&mut all, "trimtab.scan.request", &["scanner"]);
    op(&mut all, "trimtab.scan.request.east", &["scanner"]);
    op(&mut all, "$JS.EVENT.ADVISORY.CONSUMER.MAX_DELIVERIES.>", &["observer"]);
    for subject in [
        ">",
        "*.>",
        "trimtab.>",
        "trimtab.req.*",
        "trimtab.cand.>",
        "trimtab.dec.>",
        "trimtab.res.>",
        "trimtab.job.>",
        "trimtab.rep.>",
        "trimtab.dlq.>",
        "$KV.>",
        "$JS.>",
        "$JS.API.>",
        "$JS.ACK.>",
        "$SYS.>",
        "x",
    ] {
        op(&mut all, subject, &[]);
    }
    all
}

/// A raw protocol connection, which receives the server's permission errors in order.
struct RawConnection {
    stream: BufReader<TcpStream>,
}

impl RawConnection {
    fn open(shipped: &ShippedServer, role: &str) -> RawConnection {
        let address = shipped.rig.url().trim_start_matches("nats://").to_owned();
        let mut stream = BufReader::new(TcpStream::connect(address).expect("connected"));
        stream.get_ref().set_read_timeout(Some(LIMIT)).expect("set");
        let mut line = String::new();
        let _ = stream.read_line(&mut line).expect("read");
        let info: Value = serde_json::from_str(line.strip_prefix("INFO ").expect("INFO")).expect("JSON");
        let seed = std::fs::read_to_string(shipped.seed(role)).expect("a seed");
        let pair = KeyPair::from_seed(seed.trim()).expect("a key");
        let signature = pair.sign(info["nonce"].as_str().expect("a nonce").as_bytes()).expect("signed");
        let hello = json!({
            "verbose": false, "pedantic": false, "lang": "test", "version": "1", "protocol": 1, "headers": true, "no_responders": true,
            "nkey": pair.public_key(), "sig": URL_SAFE_NO_PAD.encode(signature),
        });
        let mut connection = RawConnection { stream };
        connection.send(&format!("CONNECT {hello}\r\n"));
        assert_eq!(connection.refused(), Vec::<String>::new(), "{role} can log in");
        connection
    }

    fn send(&mut self, text: &str) {
        self.stream.get_mut().write_all(text.as_bytes()).expect("sent");
    }

    /// The errors since the last call. The server replies in request order, so they all precede the PONG.
    fn refused(&mut self) -> Vec<String> {
        self.send("PING\r\n");
        let mut refused = Vec::new();
        loop {
            let mut line = String::new();
            assert!(self.stream.read_line(&mut line).expect("read") > 0, "the server hung up: {refused:?}");
            match line.trim_end() {
                "PONG" => return refused,
                "PING" => self.send("PONG\r\n"),
                line if line.starts_with("-ERR") => refused.push(line.to_owned()),
                _ => {}
            }
        }
    }
}

#[test]
#[ignore = "needs nats-server"]
fn each_user_has_exactly_the_permissions_of_its_role() {
    // No streams exist yet, so permitted operations have no effect.
    let shipped = ShippedServer::new();
    let (publishes, subscriptions) = (publishes(), subscriptions());
    let mut mismatches = Vec::new();
    let mut checked = 0;
    for role in ROLES {
        let mut connection = RawConnection::open(&shipped, role);
        for (operations, verb) in [(&publishes, "Publish"), (&subscriptions, "Subscription")] {
            let asked: String = operations
                .iter()
                .enumerate()
                .map(|(number, Operation { subject, .. })| match verb {
                    "Publish" => format!("PUB {subject} 0\r\n\r\n"),
                    _ => format!("SUB {subject} {number}\r\n"),
                })
                .collect();
            connection.send(&asked);
            let refused = connection.refused();
            let line = |subject: &str| format!("-ERR 'Permissions Violation for {verb} to \"{subject}\"'");
            let wanted: Vec<String> = operations
                .iter()
                .filter(|Operation { allowed, .. }| !allowed.contains(role))
                .map(|Operation { subject, .. }| line(subject))
                .collect();
            let (actual, expected): (BTreeSet<&String>, BTreeSet<&String>) =
                (refused.iter().collect(), wanted.iter().collect());
            mismatches.extend(expected.difference(&actual).map(|line| format!("{role} is not refused: {line}")));
            mismatches.extend(actual.difference(&expected).map(|line| format!("{role} is refused: {line}")));
            checked += operations.len();
        }
    }
    assert!(mismatches.is_empty(), "{} of {checked}:\n{}", mismatches.len(), mismatches.join("\n"));
    println!("{checked} pairs of a user and an operation");
}

#[test]
#[ignore = "needs nats-server"]
fn missing_or_unknown_nkey_is_refused() {
    let shipped = ShippedServer::new();
    let url = shipped.rig.url();
    let refused = trimtab_tests::trimtab::run(shipped.state.path(), &["nats", "check", "--nats", &url]).exits(1);
    assert!(refused.err.to_lowercase().contains("authorization"), "{refused:?}");
    let (file, _) = super::shipped::new_key(shipped.state.path(), "stranger");
    let args = ["nats", "check", "--nats", &url];
    let env = [("TRIMTAB_NATS__NKEY_FILE", file.as_str())];
    let refused = trimtab_tests::trimtab::spawn(shipped.state.path(), &args, &env).wait().exits(1);
    assert!(refused.err.to_lowercase().contains("authorization"), "{refused:?}");
}
