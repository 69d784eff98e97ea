//! The copy of the checkout that `tests/run` builds. Cargo trusts its modification times.

use std::fs::{self, File};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;
use std::time::UNIX_EPOCH;

use tempfile::TempDir;

fn make_old(file: &Path) {
    File::open(file).unwrap().set_modified(UNIX_EPOCH).unwrap();
}

/// A work tree whose files are older than any build.
fn checkout(files: &[(&str, &str)]) -> TempDir {
    let root = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let file = root.path().join(name);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(&file, text).unwrap();
        make_old(&file);
    }
    for args in [["init", "--quiet"], ["add", "."]] {
        assert!(Command::new("git").args(args).current_dir(&root).status().unwrap().success());
    }
    root
}

fn mirror(checkout: &TempDir, copy: &Path) {
    let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/harness/mirror"));
    assert!(command.arg(copy).current_dir(checkout).status().unwrap().success());
}

#[test]
fn only_changed_files_get_a_new_modification_time() {
    let copy = tempfile::tempdir().unwrap();
    let [same, changed] = ["src/the same.rs", "src/changed.rs"];
    mirror(&checkout(&[(same, "a"), (changed, "a")]), copy.path());
    [same, changed].iter().for_each(|name| make_old(&copy.path().join(name)));

    mirror(&checkout(&[(same, "a"), (changed, "b")]), copy.path());
    let is_new = |name| fs::metadata(copy.path().join(name)).unwrap().modified().unwrap() > UNIX_EPOCH;
    assert_eq!([same, changed].map(is_new), [false, true]);
    assert_eq!(fs::read_to_string(copy.path().join(changed)).unwrap(), "b");
}

#[test]
fn copy_follows_uncommitted_changes_and_omits_ignored_files() {
    let directory = tempfile::tempdir().unwrap();
    let source = checkout(&[(".gitignore", "key"), ("key", ""), ("crate/lib.rs", ""), ("script", "")]);
    let (root, copy) = (source.path(), directory.path());
    mirror(&source, copy);
    assert!(copy.join("crate/lib.rs").exists());

    fs::remove_dir_all(root.join("crate")).unwrap();
    fs::write(root.join("untracked"), "new").unwrap();
    symlink("untracked", root.join("link")).unwrap();
    fs::set_permissions(root.join("script"), PermissionsExt::from_mode(0o755)).unwrap();
    mirror(&source, copy);
    assert!(!copy.join("crate").exists() && !copy.join("key").exists());
    assert!(copy.join("link").is_symlink());
    assert_eq!(fs::read_to_string(copy.join("link")).unwrap(), "new");
    assert_ne!(fs::metadata(copy.join("script")).unwrap().permissions().mode() & 0o100, 0);
}
