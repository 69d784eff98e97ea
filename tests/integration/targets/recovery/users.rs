//! Recovery by root and by other users than the broker's. These tests change owners, so they need root.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use trimtab_tests::trimtab::{CommandOutput, binary, spawn_command};

use super::support::{ACTIVE, MARKER, NOW, all_files, content, fixture, in_memory, recover_dirs, second_log_dir, tear};

const BROKER: u32 = 4711;
const OTHER: u32 = 4712;
const GROUP: u32 = 4700;

/// Gives `test` the broker's log dir, with a torn tail, in a directory of the broker that every user can reach.
fn as_root(test: impl FnOnce(&Path)) {
    if !rustix::process::geteuid().is_root() {
        return eprintln!("skipped: this test needs root");
    }
    let top = in_memory();
    let dir = top.path().join("data");
    trimtab_tests::kafka::copy(&fixture().1, &dir).unwrap();
    tear(&dir, ACTIVE);
    change("chown", &format!("{BROKER}:{GROUP}"), top.path());
    change("chmod", "u=rwX,go=rX", top.path());
    test(&dir);
}

fn change(program: &str, to: &str, path: &Path) {
    assert!(Command::new(program).args(["-R", to]).arg(path).status().unwrap().success());
}

/// Runs `--check` and then the recovery, which must agree.
fn recover_as(uid: u32, gid: u32, dirs: &[&Path]) -> CommandOutput {
    // The user may be unable to reach the build directory.
    let program = File::open(binary()).unwrap();
    let run = |flags: &[&str]| {
        let mut command = Command::new(format!("/proc/self/fd/{}", program.as_raw_fd()));
        command.args(["recover", "--now", NOW]).args(flags).args(dirs).uid(uid).gid(gid);
        command.env_clear().current_dir("/");
        spawn_command(command).wait()
    };
    let predicted = run(&["--check"]).code;
    run(&[]).exits(predicted)
}

fn can(access: &str, uid: u32, gid: u32, file: &Path) -> bool {
    Command::new("test").arg(access).arg(file).uid(uid).gid(gid).status().unwrap().success()
}

fn assert_broker_can_write(dir: &Path) {
    assert!(dir.join(MARKER).exists());
    for file in all_files(dir).iter().filter(|file| !file.ends_with("meta.properties")) {
        let found = file.metadata().unwrap();
        assert!(found.uid() == BROKER || (found.gid() == GROUP && found.mode() & 0o060 == 0o060), "{file:?}");
    }
}

#[test]
fn root_leaves_files_to_the_broker_and_cut_records_private() {
    as_root(|dir| {
        change("chmod", "go=", &dir.join("lab-plain-0-0"));
        change("chown", "0:0", &dir.join("meta.properties"));
        fs::remove_file(dir.join(".lock")).unwrap();
        let _ = recover_dirs(&[dir], &[]).exits(0);
        assert_broker_can_write(dir);
        let kept = all_files(&dir.with_file_name("data.trimtab-cut"));
        assert_eq!(kept.len(), 2);
        assert!(kept.iter().all(|file| can("-r", BROKER, GROUP, file) && !can("-r", OTHER, GROUP, file)));
        fs::remove_file(dir.join(MARKER)).unwrap();
        tear(dir, ACTIVE);
        let _ = recover_as(BROKER, GROUP, &[dir]).exits(0);
        assert_eq!(all_files(&dir.with_file_name("data.trimtab-cut")).len(), 4);
    });
}

#[test]
fn a_member_of_the_volume_group_can_recover() {
    as_root(|dir| {
        change("chmod", "g+w", dir);
        let ended = recover_as(OTHER, GROUP, &[dir]).exits(0);
        assert!(ended.out.contains("the cut data is in the files"), "the parent is not writable: {}", ended.out);
        all_files(dir)
            .iter()
            .filter(|file| file.to_str().unwrap().contains("trimtab-cut-"))
            .for_each(|file| fs::remove_file(file).unwrap());
        assert_broker_can_write(dir);
        // The broker's user is admitted by name too, where the file system has ACLs.
        let checkpoint = dir.join("recovery-point-offset-checkpoint");
        let acl = rustix::fs::getxattr(&checkpoint, "system.posix_acl_access", &mut [0_u8; 64][..]);
        assert!(acl == Err(rustix::io::Errno::NOTSUP) || can("-w", BROKER, BROKER, &checkpoint), "{acl:?}");
    });
}

#[test]
fn a_user_who_would_lock_the_broker_out_changes_nothing() {
    as_root(|dir| {
        let before = content(dir);
        assert!(recover_as(OTHER, GROUP, &[dir]).exits(1).err.contains("Permission denied"));
        // This user could replace files, but the broker could not write the replacements.
        let directories =
            Command::new("find").arg(dir).args("( -type d -o -name .lock ) -exec chmod g+w {} +".split(' ')).status();
        assert!(directories.unwrap().success());
        assert!(recover_as(OTHER, GROUP, &[dir]).exits(1).err.contains("must belong to user 4711"));
        assert!(content(dir) == before);
    });
}

#[test]
fn an_inaccessible_path_fails_only_its_own_log_dir() {
    for path in ["", "__cluster_metadata-0/00000000000000000000.log"] {
        as_root(|dir| {
            let healthy = dir.with_file_name("healthy");
            second_log_dir(dir, &healthy, &["lab-plain-0-1"]);
            change("chown", &format!("{BROKER}:{GROUP}"), &healthy);
            change("chmod", "a=", &dir.join(path));
            let _ = recover_as(BROKER, GROUP, &[dir, &healthy]).exits(1);
            assert!(healthy.join(MARKER).exists() && !dir.join(MARKER).exists(), "{path}");
        });
    }
}
