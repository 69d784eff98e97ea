//! Everything except the segments: markers, the metadata log, wrong paths and the directory for cut data.

use std::fs;
use std::path::Path;

use super::damage::{UNIQUE, poke};
use super::failing_writes::run_failing;
use super::support::{
    ACTIVE, MARKER, all_files, build_preload, content, fixture, recover_command, recover_dirs, second_log_dir, tear,
};

const CLEAN_AT_23: &str = r#"{"version":0,"brokerEpoch":23}"#;

fn cleanly_stopped() -> (tempfile::TempDir, std::path::PathBuf) {
    let (top, dir) = fixture();
    let _ = recover_dirs(&[&dir], &[]).exits(0);
    fs::write(dir.join(MARKER), CLEAN_AT_23).unwrap();
    (top, dir)
}

fn marker(dir: &Path) -> String {
    fs::read_to_string(dir.join(MARKER)).unwrap()
}

#[test]
fn only_a_marker_with_epoch_minus_one_is_emptied() {
    let (_top, dir) = cleanly_stopped();
    let old = r#"{"version":0,"brokerEpoch":-1}"#;
    for (before, flags, after) in [(CLEAN_AT_23, &[][..], CLEAN_AT_23), (old, &["--check"], old), (old, &[], "")] {
        fs::write(dir.join(MARKER), before).unwrap();
        let ended = recover_dirs(&[&dir], flags).exits(0);
        assert_eq!((marker(&dir).as_str(), ended.out.contains("emptied")), (after, before == old));
    }
}

#[test]
fn an_unreadable_checkpoint_in_a_clean_log_dir_is_refused_or_repaired() {
    let deleted = format!("old-0.{UNIQUE}-delete");
    for file in [
        "replication-offset-checkpoint".to_owned(),
        "recovery-point-offset-checkpoint".to_owned(),
        "lab-plain-0-0/leader-epoch-checkpoint".to_owned(),
        format!("{deleted}/leader-epoch-checkpoint"),
    ] {
        let (_top, dir) = cleanly_stopped();
        trimtab_tests::kafka::copy(&dir.join("lab-gzip-1-0"), &dir.join(&deleted)).unwrap();
        // Old damage that a clean start never reads must not cost any segment.
        poke(&dir.join("lab-plain-0-0/00000000000000000000.log"), 100, b"rot");
        let epochs = || fs::read(dir.join("lab-plain-0-0/leader-epoch-checkpoint")).unwrap();
        let true_epochs = epochs();
        let logs = || content(&dir).into_iter().filter(|(name, _)| name.ends_with(".log")).collect::<Vec<_>>();
        let before = logs();
        fs::write(dir.join(&file), [0; 30]).unwrap();
        assert!(recover_dirs(&[&dir], &[]).exits(4).err.contains(&file));
        let _ = recover_dirs(&[&dir], &["--repair-checkpoints", "--check"]).exits(0);
        assert_eq!(marker(&dir), CLEAN_AT_23, "{file}");
        let _ = recover_dirs(&[&dir], &["--repair-checkpoints"]).exits(0);
        assert!(recover_dirs(&[&dir], &[]).exits(0).out.contains("clean, nothing to do"), "{file}");
        assert!(marker(&dir).is_empty() && logs() == before && epochs() == true_epochs, "{file}");
    }
}

#[test]
fn damage_in_the_metadata_log_is_reported_and_not_repaired() {
    for (file, code) in [("quorum-state", 4), ("leader-epoch-checkpoint", 4), ("00000000000000000000.log", 0)] {
        let (_top, dir) = fixture();
        let folder = dir.join("__cluster_metadata-0");
        poke(&folder.join(file), 0, &[0; 125]);
        let before = content(&folder);
        let ended = recover_dirs(&[&dir], &[]).exits(code);
        assert!((ended.out + &ended.err).contains(&format!("__cluster_metadata-0/{file}")), "{file}");
        assert!(content(&folder) == before && dir.join(MARKER).exists(), "{file}");
    }
}

#[test]
fn empty_quorum_state_of_an_old_broker_is_only_a_warning() {
    let (_top, dir) = fixture();
    fs::write(dir.join("__cluster_metadata-0/quorum-state"), "").unwrap();
    fs::write(dir.join("meta.properties"), "version=1\nnode.id=1\ncluster.id=c\n").unwrap();
    assert!(recover_dirs(&[&dir], &[]).exits(0).out.contains("the broker clears it"));
    assert!(dir.join(MARKER).exists());
}

#[test]
fn killed_copy_of_cut_data_is_neither_named_nor_listed_and_is_removed_later() {
    let (top, dir) = fixture();
    tear(&dir, ACTIVE);
    let (cut, preload) = (top.path().join("unclean-small.trimtab-cut"), build_preload(top.path(), "failing_writes"));
    let names =
        || all_files(&cut).iter().map(|file| file.extension().unwrap().display().to_string()).collect::<Vec<_>>();
    for at in 1.. {
        let killed = run_failing(recover_command(&[&dir], &[]), &cut, &preload, "kill", at);
        assert_eq!(killed.code, -1);
        if killed.err.contains("injected: write") {
            break;
        }
        fs::remove_dir_all(&cut).ok();
    }
    assert_eq!(names(), ["trimtab-tmp"]);
    // As with a shell pattern that also matches the cut data.
    let _ = recover_dirs(&[&dir, &cut], &[]).exits(0);
    assert!(names().len() == 2 && !names().contains(&"trimtab-tmp".to_owned()), "{:?}", names());
}

#[test]
fn trimtab_directories_inside_a_log_dir_are_rejected() {
    let (top, dir) = fixture();
    tear(&dir, ACTIVE);
    std::os::unix::fs::symlink(&dir, top.path().join("link")).unwrap();
    let (before, unformatted) = (content(&dir), top.path().join("new-disk"));
    fs::create_dir(&unformatted).unwrap();
    for (flag, folder) in [
        ("--cut-dir", unformatted.join("cut")),
        ("--cut-dir", dir.join("cut")),
        ("--cut-dir", top.path().join("link/a/b")),
        // The cut directory for this log dir would be the log dir itself.
        ("--cut-dir", top.path().to_path_buf()),
        ("--side-dir", dir.join("side")),
        ("--state-dir", dir.join("state")),
    ] {
        let ended = recover_dirs(&[&dir, &unformatted], &[flag, folder.to_str().unwrap()]).exits(2);
        assert!(ended.err.contains(flag) && content(&dir) == before, "{folder:?}: {}", ended.err);
    }
}

#[test]
fn log_dirs_with_the_same_name_get_separate_cut_lists() {
    let (top, dir) = fixture();
    let (other, cut) = (top.path().join("b/unclean-small"), top.path().join("cut"));
    second_log_dir(&dir, &other, &["lab-plain-0-0"]);
    tear(&other, ACTIVE);
    tear(&dir, "lab-gzip-1-0/00000000000000000000.log");
    fs::remove_file(dir.join("recovery-point-offset-checkpoint")).unwrap();
    let report =
        recover_dirs(&[&dir, &other], &["--cut-dir", cut.to_str().unwrap(), "--output", "json"]).exits(0).json();
    for (at, own, foreign) in [(0, "lab-plain-0-0", "lab-gzip-1-0"), (1, "lab-gzip-1-0", "lab-plain-0-0")] {
        let folder = Path::new(report["dirs"][at]["cut_folder"].as_str().unwrap());
        let list = fs::read_to_string(folder.join("cut-list.jsonl")).unwrap();
        assert!(list.contains(own) && !list.contains(foreign), "{list}");
    }
}

#[test]
fn a_cut_without_a_place_for_its_data_is_not_made_and_not_counted() {
    let (top, dir) = fixture();
    tear(&dir, ACTIVE);
    let (file, torn) = (top.path().join("file"), fs::read(dir.join(ACTIVE)).unwrap());
    fs::write(&file, "").unwrap();
    for flag in ["--check", "--threads=2"] {
        let ended = recover_dirs(&[&dir], &["--cut-dir", file.to_str().unwrap(), flag]).exits(4);
        assert!(
            ended.out.contains(if flag == "--check" { " total to cut unknown" } else { " 0 B cut" })
                && ended.out.contains("the cut was not made"),
            "{}",
            ended.out
        );
        assert!(ended.err.contains("--cut-dir") && fs::read(dir.join(ACTIVE)).unwrap() == torn, "{}", ended.err);
    }
}

#[test]
fn a_wrong_path_gets_the_right_advice() {
    let (top, dir) = fixture();
    let advice = |path: &Path| recover_dirs(&[path], &[]).exits(4).err;
    assert!(advice(top.path()).contains(&format!("give {}", dir.display())));
    assert!(advice(&dir.join("lab-plain-0-0")).contains("not a log dir; give its parent"));
    fs::write(dir.join("meta.properties"), "").unwrap();
    assert!(advice(&dir).contains("the file is empty"));
}

#[test]
fn files_of_an_interrupted_run_are_removed_from_a_clean_log_dir() {
    let (_top, dir) = cleanly_stopped();
    let before = content(&dir);
    std::os::unix::fs::symlink("nothing", dir.join("dangling")).unwrap();
    for name in [".trimtab-recovery.journal", "lab-plain-0-0/leader-epoch-checkpoint.trimtab-tmp"] {
        fs::write(dir.join(name), "x").unwrap();
    }
    let _ = recover_dirs(&[&dir], &[]).exits(0);
    assert!(content(&dir) == before);
}

#[test]
fn zeroed_records_below_the_high_watermark_are_reported() {
    let (_top, dir) = fixture();
    fs::write(dir.join("replication-offset-checkpoint"), "0\n1\nlab-plain-0 0 324\n").unwrap();
    assert!(!recover_dirs(&[&dir], &["--check"]).exits(0).out.contains("high watermark"));
    fs::write(dir.join(ACTIVE), [0; 20_000]).unwrap();
    assert!(recover_dirs(&[&dir], &[]).exits(0).out.contains("ends at offset 268, below its high watermark 324"));
}
