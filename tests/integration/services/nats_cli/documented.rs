//! The commands of the documentation and of messages work with the shipped permissions and the real `nats` CLI.

use std::os::unix::fs::symlink;
use std::process::{Command, Stdio};

use serde_json::Value;
use trimtab_tests::doc_commands::{blocks, read};
use trimtab_tests::trimtab::{CommandOutput, binary, spawn_command};
use trimtab_tests::{cache, eventually};

use super::shipped::{ShippedServer, new_key};
use crate::protections::nats::{CONSUME, RUNTIME, config_with_rule, start_server};

/// Gives a terminal to the commands that need one, and to no others.
const IN_TERMINAL: &str = concat!(
    "nats() { if [[ $* =~ (edit|purge).KV_ ]]; then '",
    env!("CARGO_MANIFEST_DIR"),
    r#"/harness/answer-yes' ~/bin/nats "$@"; else ~/bin/nats "$@"; fi; }"#
);

/// The first shell block of a page that contains `text`.
fn block(page: &str, text: &str) -> String {
    let all = blocks(&read(&format!("docs/{page}.md")), "sh");
    all.into_iter().map(|(_, block)| block).find(|block| block.contains(text)).unwrap()
}

/// The first `nats` command that a text quotes, and that begins with `verb`.
fn quoted(text: &str, verb: &str) -> String {
    text.split('`').find(|part| part.starts_with(&format!("nats {verb}"))).unwrap().to_owned()
}

/// An operator's shell, set up as security.md says.
struct Shell {
    shipped: ShippedServer,
    exports: String,
}

impl Shell {
    fn new() -> Shell {
        let shipped = ShippedServer::new();
        symlink(cache::nats_cli().unwrap(), shipped.state_dir("bin").join("nats")).unwrap();
        symlink(binary(), shipped.state_dir("bin").join("trimtab")).unwrap();
        let logins = block("security", "nats context add").replace("nats://BUS:4222", &shipped.rig.url());
        let mut shell = Shell { shipped, exports: String::new() };
        shell.succeed(&logins);
        shell.exports = format!("{} NATS_CONTEXT=admin", logins.lines().last().unwrap());
        shell
    }

    fn run(&self, script: &str) -> CommandOutput {
        let (mut bash, home) = (Command::new("/bin/bash"), self.shipped.state.path());
        bash.args(["-exc", &format!("{IN_TERMINAL}\n{}\n{script}", self.exports)])
            .current_dir(home)
            .stdin(Stdio::null());
        bash.env_clear()
            .env("HOME", home)
            .env("XDG_CONFIG_HOME", home)
            .env("PATH", format!("{}/bin:{}", home.display(), std::env::var("PATH").unwrap()));
        spawn_command(bash).wait()
    }

    fn succeed(&self, script: &str) -> String {
        let ended = self.run(script).exits(0);
        assert!(!ended.err.contains("Permissions Violation"), "{ended:?}");
        ended.out
    }

    /// The messages of the problems of one kind.
    fn problems(&self, kind: &str) -> Vec<String> {
        let status = self.run("trimtab status --output json").json();
        assert!(!status.to_string().contains("unknown"), "{status}");
        let found = status["problems"].as_array().unwrap().iter().filter(|problem| problem["kind"] == kind);
        found.map(|problem| problem["message"].as_str().unwrap().to_owned()).collect()
    }

    /// Runs the command that `status` gives for each of `count` problems, which must end them.
    fn remedy(&self, kind: &str, count: usize) {
        let messages = self.problems(kind);
        assert_eq!(messages.len(), count, "{kind}: {messages:?}");
        messages.iter().for_each(|message| drop(self.succeed(&quoted(message, ""))));
        assert_eq!(self.problems(kind), [""; 0]);
    }

    fn write(&self, file: &str, text: &str) -> String {
        let path = self.shipped.state.path().join(file);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    }
}

#[test]
#[ignore = "needs nats-server"]
fn administrator_stops_enlarges_and_splits_the_bus() {
    let shell = Shell::new();
    shell.succeed(&shell.succeed("trimtab nats setup --print definitions"));
    shell.succeed("for verb in check setup bury; do trimtab nats $verb --context admin; done");

    shell.succeed(&block("runbook", "consumer pause"));
    assert!(shell.succeed("trimtab protect --list").contains("acme/orders/payments"));
    shell.remedy("paused", 1);
    shell.succeed(
        "NATS_CONTEXT= nats --no-context -s $TRIMTAB_NATS__URL --nkey admin.nkey consumer pause TT_DEC executor 1h -f",
    );
    shell.succeed(&block("operations", "consumer resume"));
    assert_eq!(shell.problems("paused"), [""; 0]);
    for page in ["docs/console.md", "docs/security.md"] {
        shell.succeed(&(quoted(&read(page), "stream purge") + " --force"));
    }

    let section =
        |name| format!("[targets.{name}]\nsystem = 'jetstream'\njetstream.url = '{}'\n", shell.shipped.rig.url());
    shell.write("one.toml", &section("east"));
    shell.write("two.toml", &(section("east") + &section("west")));
    shell.succeed("trimtab nats setup --config two.toml --context admin");
    shell.succeed(&block("runbook", "consumer ls"));
    shell.remedy("paused", 2);

    let store = |subject: &'static str, value: String| {
        RUNTIME.block_on(async { shell.shipped.client("scanner").await.request(subject, value.into()).await.unwrap() })
    };
    shell.succeed("nats stream edit KV_tt_history --max-bytes 10000 -f; nats stream edit TT_REQ --max-msgs 1 -f");
    store("$KV.tt_history.west.x", "x".repeat(8000));
    shell.succeed("trimtab scan --config one.toml");
    shell.remedy("bucket-full", 1);
    shell.remedy("queue-full", 1);

    store("$KV.tt_own.bus.targets", r#"["east","west"]"#.to_owned());
    shell.succeed(&block("operations", "kv del"));
    shell.succeed("trimtab nats check --config one.toml --context admin");
    assert_eq!(shell.run("nats stream info KV_tt_history --json").json()["state"]["messages"], 0);
}

#[test]
#[ignore = "needs nats-server"]
fn each_command_works_as_its_documented_user() {
    let (shell, (target, account)) = (Shell::new(), start_server());
    account.seed_stream("S", &["old"]);
    let config = shell.write("trimtab.toml", &config_with_rule(&target, CONSUME));
    let plan = shell.write("plan.json", "");
    let run = |user, args: &[&str]| {
        let ended = shell.shipped.run(user, &[args, &["--config", &config, "--output", "json"]].concat()).exits(0);
        assert!(!format!("{ended:?}").contains("Permissions Violation"), "{user} {args:?}: {ended:?}");
        ended.out
    };
    run("admin", &["nats", "setup"]);
    run("admin", &["doctor"]);
    run("scanner", &["run"]);
    trimtab_tests::time::let_pass(std::time::Duration::from_secs(2));
    run("scanner", &["plan", "--remember"]);
    // `protect` makes a plan for a Pulsar name.
    run("operator", &["plan"]);
    run("console", &["plan", "-o", &plan]);
    let outcome: Value = serde_json::from_str(run("executor", &["apply", &plan]).lines().next().unwrap()).unwrap();
    assert_eq!(account.messages("S"), 0);
    run("executor", &["undo", outcome["decision"].as_str().unwrap(), "--by", "anna"]);
    shell.succeed(
        "trimtab protect acme/orders --by anna; trimtab protect --export holds.json
        trimtab protect acme/orders --by anna --remove; trimtab protect --import holds.json --by anna
        trimtab protect --accept --by anna; trimtab dead list",
    );

    let (seed, key) = new_key(shell.shipped.state.path(), "seed");
    let args = ["executor", "--config", &config, "--apply", "--seed-file", &seed, "--trust-decider", &key];
    let _executor = shell.shipped.start("executor", "executor", &args);
    // The CLI waits only briefly for replies.
    eventually!("the executor replies", shell.run(&block("operations", "micro ls")), |ended| ended.code == 0
        && ended.out.contains("\"ready\":true"));
}
