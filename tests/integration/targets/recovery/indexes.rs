//! Faulty indexes of flushed segments, which a broker would trust.

use std::fs;
use std::path::Path;

use super::damage::{Dir, cut, flip, poke};
use super::failing_writes::{parse_writes, run_failing};
use super::support::{MARKER, build_preload, content, differences, fixture, keep_only, recover_command, recover_dirs};

const SEGMENT: &str = "lab-plain-0-0/00000000000000000000";

fn length(file: &Path) -> u64 {
    file.metadata().unwrap().len()
}

/// The suffix of the file, and what happens to it.
type Fault = (&'static str, fn(&Path));

const FAULTS: [Fault; 8] = [
    ("timeindex", |file| cut(file, 10_485_756)),
    ("timeindex", |file| cut(file, 12)),
    ("timeindex", |file| cut(file, 0)),
    ("timeindex", |file| fs::remove_file(file).unwrap()),
    ("timeindex", |file| poke(file, length(file) - 12, &[0x7F])),
    ("index", |file| cut(file, 10_485_760)),
    ("index", |file| flip(file, length(file) - 1)),
    // The last entry keeps its position, but claims the first offset, so a fetch skips records.
    ("index", |file| poke(file, length(file) - 8, &[0, 0, 0, 1])),
];

#[test]
fn faulty_indexes_are_rebuilt_after_a_crash_and_after_a_clean_shutdown() {
    let (top, dir) = fixture();
    assert!(!recover_dirs(&[&dir], &[]).exits(0).out.contains("is flushed"), "a sound index was reported");
    assert!(recover_dirs(&[&dir], &[]).exits(0).out.contains("clean, nothing to do"));
    keep_only(&dir, &["lab-plain-0-0"]);
    fs::remove_file(dir.join(MARKER)).unwrap();
    let _ = recover_dirs(&[&dir], &[]).exits(0);
    let pristine = top.path().join("pristine");
    trimtab_tests::kafka::copy(&dir, &pristine).unwrap();
    for (number, (suffix, damage)) in FAULTS.into_iter().enumerate() {
        for is_clean in [false, true] {
            damage(&dir.join(SEGMENT).with_extension(suffix));
            if !is_clean {
                fs::remove_file(dir.join(MARKER)).unwrap();
            }
            let before = content(&dir);
            let checked = recover_dirs(&[&dir], &["--check"]).exits(0);
            assert!(
                checked.out.contains("lab-plain-0-0: segment 0 is flushed") && content(&dir) == before,
                "{number}: {checked:?}"
            );
            let _ = recover_dirs(&[&dir], &[]).exits(0);
            assert_eq!(differences(&pristine, &dir), Vec::<String>::new(), "fault {number}, clean: {is_clean}");
        }
    }
}

#[test]
fn damaged_flushed_segment_is_not_cut_and_no_longer_reads_as_1970() {
    for is_clean in [false, true] {
        let (_top, dir) = fixture();
        if is_clean {
            let _ = recover_dirs(&[&dir], &[]).exits(0);
        }
        let [log, times] = ["log", "timeindex"].map(|suffix| Dir::fixture(&dir).plain().file(0, suffix));
        flip(&log, 5000);
        cut(&times, 10_485_756);
        let damaged = fs::read(&log).unwrap();
        assert!(recover_dirs(&[&dir], &[]).exits(0).out.contains("Restore the segment from a replica"));
        assert!(fs::read(&log).unwrap() == damaged && length(&times) == 0);
    }
}

#[test]
fn kill_between_the_two_indexes_of_a_segment_resumes_to_the_same_result() {
    let (top, dir) = fixture();
    keep_only(&dir, &["lab-plain-0-0"]);
    cut(&dir.join(SEGMENT).with_extension("timeindex"), 12);
    // A short offset index is no fault by itself.
    cut(&dir.join(SEGMENT).with_extension("index"), 8);
    let preload = build_preload(top.path(), "failing_writes");
    let run_on_copy = |with: &str, at: u32| {
        let copy = top.path().join(format!("{with}{at}"));
        trimtab_tests::kafka::copy(&dir, &copy).unwrap();
        let index = copy.join(SEGMENT).with_extension("index");
        (run_failing(recover_command(&[&copy], &[]), &index, &preload, with, at), copy)
    };
    let (listed, undisturbed) = run_on_copy("list", 0);
    for at in [1, parse_writes(&listed.exits(0)).last().unwrap().number] {
        let (ended, killed) = run_on_copy("kill", at);
        assert_eq!(ended.code, -1, "{ended:?}");
        let _ = recover_dirs(&[&killed], &[]).exits(0);
        assert_eq!(differences(&undisturbed, &killed), Vec::<String>::new(), "{ended:?}");
    }
}
