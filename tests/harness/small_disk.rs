//! A real small file system, for tests of full disks.

use std::fs;
use std::path::Path;
use std::process::Command;

const INSIDE: &str = "TRIMTAB_TEST_HAS_OWN_MOUNTS";

/// Runs the calling test again in a mount namespace, with `test` given the mount point of a file system of `mib` MiB.
///
/// # Panics
/// If the test fails.
pub fn run_on(mib: u64, test: impl FnOnce(&Path)) {
    if let Some(disk) = std::env::var_os(INSIDE) {
        assert!(
            Command::new("mount")
                .args(["-t", "tmpfs", "-o", &format!("size={mib}m,nr_inodes=2000"), "tmpfs"])
                .arg(&disk)
                .status()
                .expect("running mount")
                .success()
        );
        return test(Path::new(&disk));
    }
    let unshare = || {
        let mut command = Command::new("unshare");
        command.arg("--mount").args((!rustix::process::geteuid().is_root()).then_some("--map-root-user"));
        command
    };
    if !unshare().arg("true").status().is_ok_and(|status| status.success()) {
        return eprintln!("skipped: this test needs a mount namespace");
    }
    let (disk, thread) = (tempfile::tempdir().expect("creating the mount point"), std::thread::current());
    let mut command = unshare();
    command.arg(std::env::current_exe().expect("finding this test")).args([
        "--exact",
        thread.name().expect("the test's name"),
        "--include-ignored",
    ]);
    let output = command.env(INSIDE, disk.path()).output().expect("running unshare");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("ok. 1 passed"), "{text}{}", String::from_utf8_lossy(&output.stderr));
}

/// The free space of the file system.
pub fn free_kib(disk: &Path) -> u64 {
    let stat = rustix::fs::statvfs(disk).expect("reading the free space");
    stat.f_bavail * stat.f_frsize / 1024
}

/// Replaces the file `filler` with one that leaves this much space free.
pub fn leave_kib(disk: &Path, kib: u64) {
    fs::remove_file(disk.join("filler")).ok();
    fs::write(disk.join("filler"), vec![1; (free_kib(disk) - kib) as usize * 1024]).expect("writing the filler");
}
