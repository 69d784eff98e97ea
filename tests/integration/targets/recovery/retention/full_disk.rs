//! Freeing on a real file system with nothing free.

use std::fs;
use std::path::Path;

use trimtab_tests::doc_commands::{Scenario, commands_for};
use trimtab_tests::kafka::copy;
use trimtab_tests::small_disk::{free_kib, leave_kib};
use trimtab_tests::trimtab::{CommandOutput, in_terminal, spawn_command};

use super::fixture::{ALL_EXPIRED, APPLY, PLAIN, StoppedBroker, TXN};
use crate::recovery::support::{MARKER, fixture, recover_dirs};
use crate::recovery::volumes::on_small_disk;

fn full_broker(disk: &Path, settings: &str) -> StoppedBroker {
    copy(&fixture().1, &disk.join("data")).unwrap();
    StoppedBroker::at(&disk.join("data"), settings)
}

/// Runs the documented commands whose text passes `is_wanted`, in order.
pub(super) fn run_documented(
    broker: &StoppedBroker,
    topic: &str,
    is_wanted: impl Fn(&str) -> bool,
) -> Vec<CommandOutput> {
    let lines = commands_for(Scenario::KafkaDisk).flatten().map(|words| words.join(" ")).filter(|line| is_wanted(line));
    let run = |line: String| {
        let line = line.replace("/etc/kafka/", "").replace("/var/lib/kafka/data", broker.dir.to_str().unwrap());
        let line = line.replace("/mnt/spare/", "").replace("orders", topic);
        let line = if line.contains("PLAN-ID") { line.replace("moved/PLAN-ID", &broker.archive()) } else { line };
        let command = broker.command(&line);
        spawn_command(if line.starts_with("apply") { in_terminal(&command, "yes\n") } else { command }).wait().exits(0)
    };
    lines.map(run).collect()
}

#[test]
fn documented_commands_free_a_disk_with_0_bytes() {
    on_small_disk(|disk| {
        let broker = full_broker(disk, "log.retention.bytes=30000\nlog.retention.ms=-1");
        leave_kib(disk, 0);
        assert_eq!(recover_dirs(&[&broker.dir], &["--check"]).code, 1);
        let outputs = run_documented(&broker, "lab-txn-6", |_| true);
        assert!(outputs.iter().any(|ended| ended.out.contains("Restored")), "{outputs:?}");
        assert!(free_kib(disk) > 1400 && broker.dir.join(MARKER).exists());
        assert_eq!([PLAIN, TXN].map(|partition| broker.bases(partition).len()), [2, 2]);
    });
}

#[test]
fn freeing_needs_no_block_no_inode_and_no_lock_file() {
    on_small_disk(|disk| {
        let broker = full_broker(disk, ALL_EXPIRED);
        // The operator's default store is on the full disk too.
        let run = |line: &str| {
            let mut command = broker.command(line);
            command.env("HOME", disk).env("TMPDIR", disk);
            spawn_command(command).wait()
        };
        let _ = run("protect kafka://lab-txn-6 --by legal").exits(0);
        let protected = broker.bases(TXN);
        fs::remove_file(broker.dir.join(".lock")).unwrap();
        leave_kib(disk, 0);
        (0..).take_while(|number| fs::write(disk.join(number.to_string()), "").is_ok()).for_each(drop);
        let plan = "disk free --properties server.properties -o plan.json";
        assert!(run(plan).exits(2).err.contains("--state-dir on another volume"));
        let _ = run(&format!("{plan} --state-dir state")).exits(0);
        let _ = run(&format!("{APPLY} --state-dir state")).exits(0);
        assert_eq!((broker.bases(PLAIN), broker.bases(TXN)), (vec![324], protected));
        assert!(broker.dir.join(".lock").exists());
    });
}

#[test]
fn full_volume_of_the_state_directory_is_named_as_the_cause() {
    on_small_disk(|disk| {
        let (broker, state) = (StoppedBroker::new(&[PLAIN], ALL_EXPIRED), format!("--state-dir {}", disk.display()));
        let bases = broker.bases(PLAIN);
        let _ = broker.run(&format!("protect kafka://other --by legal {state}")).exits(0);
        let _ = broker.plan(&state).exits(0);
        leave_kib(disk, 0);
        let refused = broker.run(&format!("{APPLY} {state}")).exits(1);
        assert!(refused.err.contains("has free space") && broker.bases(PLAIN) == bases, "{refused:?}");
    });
}
