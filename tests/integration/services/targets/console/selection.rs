//! The selection that a user reviewed is what gets executed, with one target and with several.

use std::path::{Path, PathBuf};

use rustix::process::Signal;
use serde_json::{Value, json};
use trimtab_tests::eventually;
use trimtab_tests::nats::NatsRig;
use trimtab_tests::proxy::Proxy;
use trimtab_tests::roles::BusClient;
use trimtab_tests::streams::{StreamServer, let_messages_expire};
use trimtab_tests::trimtab::{CommandOutput, binary, spawn_command};

use super::{S0, S1, Served, Setup, field};

/// The pages of one target.
struct Pages {
    served: Served,
    base: &'static str,
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    text.split_once(start).unwrap_or_else(|| panic!("no {start}: {text}")).1.split(end).next().unwrap()
}

impl Pages {
    fn start(setup: &Setup, base: &'static str, args: &[&str]) -> Pages {
        let pages = Pages { served: Served::start(setup, args), base };
        eventually!("a plan", pages.get("/plan"), |page| page.contains("name=\"plan\""));
        pages
    }

    fn get(&self, path: &str) -> String {
        self.served.get(&format!("{}{path}", self.base)).1
    }

    fn post(&self, path: &str, fields: &[(&str, &str)]) -> u16 {
        let page = self.get("/marks");
        let fields = [&[("form", field(&page, "form"))], fields].concat();
        self.served.send_form(&format!("{}{path}", self.base), &fields).status().as_u16()
    }

    /// Submits the list `page` as a browser does, after a click on the checkbox of each of `clicked`.
    fn save(&self, page: &str, clicked: &[&str]) {
        let inputs = between(page, "<form id=\"ticks\"", "</form>").split("<input").skip(1);
        let sent = inputs.map(|rest| between(rest, " ", ">")).filter(|input| {
            !input.contains("checkbox") || input.contains(" checked") != clicked.iter().any(|name| input.contains(name))
        });
        let fields =
            Vec::from_iter(sent.map(|input| (between(input, "name=\"", "\""), between(input, "value=\"", "\""))));
        assert_eq!(self.post("/plan/choose", &fields), 303);
    }

    fn refresh(&self) {
        let before = self.get("/plan");
        eventually!("a new plan", (self.post("/look", &[]), self.get("/plan")), |(_, page)| field(page, "plan")
            != field(&before, "plan"));
    }

    fn excluded(&self) -> Vec<Value> {
        let list: Value = serde_json::from_str(&self.get("/api/v1/plan/items")).unwrap();
        let items = list["items"].as_array().unwrap().iter();
        items.filter(|item| item["left_out"] == true).map(|item| item["subject"].clone()).collect()
    }

    fn stop(mut self) {
        assert!(self.served.process.stop().unwrap().success(), "{}", self.served.process.tail());
    }
}

fn file_of(review: &str) -> PathBuf {
    between(review, "Plan file</h2><p><code>", "<").into()
}

fn run_command_of(review: &str, directory: &Path) -> CommandOutput {
    let mut shell = std::process::Command::new("sh");
    shell.arg("-c").arg(format!("\"$0\" {}", between(review, "id=\"apply-command\">trimtab ", "<"))).arg(binary());
    shell.current_dir(directory).env("HOME", directory);
    spawn_command(shell).wait()
}

#[test]
#[ignore = "needs nats-server"]
fn named_command_executes_only_the_selection() {
    let [east, west] = [3, 3].map(StreamServer::start);
    let sections = east.section("east", &[0, 1, 2]) + &west.section("west", &[0, 1, 2]);
    let setup = Setup::new(&sections.replace("max_share = 1.0", "max_share = 0.7"));
    let_messages_expire();
    let cases = [
        (&east, "", &["console", "--target", "east"][..], S0, [1, 2]),
        (&west, "/targets/west", &["console"], S1, [0, 2]),
    ];
    for (server, base, args, excluded, purged) in cases {
        let pages = Pages::start(&setup, base, args);
        let (list, whole) = (pages.get("/plan"), pages.get("/plan/approve"));
        assert!(file_of(&whole).exists() && whole.contains("asks for an approval"), "{whole}");
        assert!(base.is_empty() || pages.served.get("/").1.contains("The plan exceeds a safety limit"));
        // The plan is replaced while the list is open. A second tab then saves the list unchanged.
        pages.refresh();
        pages.save(&list, &[excluded]);
        pages.save(&list, &[]);
        pages.refresh();
        assert_eq!(pages.excluded(), [excluded]);
        let download = |page: &str| format!("{base}/plan/file{}", between(page, "/plan/file", "\""));
        assert_eq!((file_of(&whole).exists(), pages.served.get(&download(&whole)).0), (false, 409));
        pages.stop();

        let pages = Pages::start(&setup, base, args);
        let review = pages.get("/plan/approve");
        let text = std::fs::read_to_string(file_of(&review)).unwrap();
        assert_eq!(pages.served.get(&download(&review)).1, text);
        assert!(!review.contains("asks for an approval"), "{review}");
        let plan: Value = serde_json::from_str(&text).unwrap();
        let bytes = 2 * plan["items"][0]["bytes"].as_u64().unwrap();
        assert_eq!(plan["totals"]["proposed"], json!({ "acts": 2, "ledgers": 0, "bytes": bytes }));
        assert_eq!(plan["totals"]["verdicts"], json!({ "purge": 2, "keep": 1 }));
        assert!(plan["state_dir"].is_string() && plan["fingerprint"].is_array(), "{plan}");
        pages.stop();
        let _ = run_command_of(&review, setup.folder.path()).exits(0);
        assert_eq!(server.purged(), purged);
    }

    // The exclusion was made while east was the only target.
    let pages = Pages::start(&setup, "/targets/east", &["console", "--every", "1s"]);
    let list = pages.get("/plan");
    eventually!("a timed plan", pages.get("/plan"), |page| field(page, "plan") != field(&list, "plan"));
    assert_eq!(pages.excluded(), [S0]);
    pages.save(&list, &[S0]);
    assert_eq!(pages.excluded(), [""; 0]);
    std::fs::write(setup.folder.path().join("console/exclusions.json"), "{").unwrap();
    eventually!("a refusal to plan", pages.get("/"), |page| page.contains("cannot read the exclusions"));
    pages.stop();
}

#[test]
#[ignore = "needs nats-server"]
fn new_protection_is_compared_with_the_plan_and_the_cluster() {
    let server = StreamServer::start(3);
    let setup = Setup::new(&server.section("east", &[0, 2]));
    let_messages_expire();
    let pages = Pages::start(&setup, "", &["console"]);
    pages.save(&pages.get("/plan"), &[S0]);
    for (name, expected) in [("jetstream://$G/SO", [true, false]), (S1, [false, true]), (S0, [false, false])] {
        assert_eq!(pages.post("/protect", &[("subject", name)]), 303);
        let page = pages.get("/marks?done=protected");
        assert_eq!(["matches nothing", "matches no action"].map(|text| page.contains(text)), expected, "{page}");
    }
    // The protected stream has no checkbox now, but its exclusion can still be removed.
    pages.refresh();
    let review = pages.get("/plan/approve");
    assert_eq!(pages.post("/plan/choose", &["plan", "include"].map(|name| (name, field(&review, name)))), 303);
    assert!(!pages.get("/plan/approve").contains("Excluded earlier"));
    pages.stop();
}

#[test]
#[ignore = "needs nats-server"]
fn signal_finishes_the_approved_action_in_flight_and_starts_no_other() {
    let server = StreamServer::start(3);
    let address = server.rig.url().replace("nats://", "");
    let proxy = Proxy::plain(&address).unwrap();
    let section = server.section("east", &[0, 1, 2]).replace(&address, proxy.address());
    let setup = Setup::new(&format!("limits.acts_at_once = 1\n{section}"));
    let_messages_expire();
    let mut pages = Pages::start(&setup, "", &["console", "--apply"]);
    let (review, purge) = (pages.get("/plan/approve"), proxy.hold_request(&["$JS.API.STREAM.PURGE"]));
    assert_eq!(pages.post("/plan/approve", &["plan", "digest"].map(|name| (name, field(&review, name)))), 303);
    let purge = purge.wait();
    pages.served.process.signal(Signal::TERM).unwrap();
    eventually!("the shutdown", pages.get("/plan/approve"), |page| page.contains("shutting down"));
    purge.release();
    eventually!("the exit", pages.served.process.is_running(), |is_running| !*is_running);
    assert_eq!(server.purged().len(), 1);
    let log = std::fs::read_to_string(setup.folder.path().join("audit/executor.jsonl")).unwrap();
    assert_eq!(log.matches(r#""status":"done""#).count(), 1, "{log}");
}

#[test]
#[ignore = "needs nats-server"]
fn exclusions_follow_their_cluster() {
    let [one, other] = [2, 2].map(StreamServer::start);
    let address = one.rig.url().replace("nats://", "");
    let (proxy, setup) = (Proxy::plain(&address).unwrap(), Setup::new(""));
    let_messages_expire();
    let visit = |config: &str, base, excluded: &[&str], clicked: &[&str]| {
        std::fs::write(&setup.file, config).unwrap();
        let pages = Pages::start(&setup, base, &["console"]);
        assert_eq!(pages.excluded(), excluded, "{base} of {config}");
        pages.save(&pages.get("/plan"), clicked);
        pages.stop();
    };
    let section = |server: &StreamServer, name| server.section(name, &[0, 1]);
    visit(&section(&one, "east"), "", &[], &[S0]);
    visit(&section(&one, "eu"), "", &[S0], &[]);
    // The cluster gets a new name and address, and another one takes its name.
    let moved = section(&one, "west").replace(&address, proxy.address()) + &section(&other, "eu");
    visit(&moved, "/targets/west", &[S0], &[]);
    visit(&moved, "/targets/eu", &[], &[]);
    // Alone, the other cluster could be the first one. Including the stream there must not include it on both.
    visit(&section(&other, "us"), "", &[S0], &[S0]);
    visit(&section(&other, "us"), "", &[], &[]);
    visit(&section(&one, "north"), "", &[S0], &[S0]);
    visit(&section(&one, "east"), "", &[], &[]);
}

#[test]
#[ignore = "needs nats-server"]
fn approval_is_refused_while_the_protections_are_lost() {
    let (server, bus) = (StreamServer::start(3), NatsRig::single().unwrap());
    let setup = Setup::new(&format!("nats.url = {:?}\n{}", bus.url(), server.section("east", &[0, 1])));
    let seed = setup.folder.path().join("seed").display().to_string();
    let _ = setup.run(&["keys", "new", &seed]).exits(0);
    let _ = setup.run(&["nats", "setup"]).exits(0);
    // An approval over NATS needs a finished scan. This stream has no rule.
    let _ = setup.run(&["run", "--apply", "--topic", "jetstream://$G/S2"]).exits(0);
    let_messages_expire();
    let pages = Pages::start(&setup, "", &["console", "--apply", "--seed-file", &seed]);
    let (review, bus) = (pages.get("/plan/approve"), BusClient::connect(&bus.url()).unwrap());
    let approve = || pages.post("/plan/approve", &["plan", "digest"].map(|name| (name, field(&review, name))));
    assert_eq!(pages.post("/protect", &[("subject", S0)]), 303);
    bus.api("STREAM.PURGE.KV_tt_protected", &json!({}));
    assert_eq!(approve(), 409);
    assert!(pages.get("/plan/approve").contains("protect --accept"));
    assert_eq!(bus.stream_info("TT_DEC")["state"]["messages"], 0);

    let _ = setup.run(&["protect", "--accept", "--by", "anna"]).exits(0);
    assert_eq!(approve(), 303);
    pages.stop();
}
