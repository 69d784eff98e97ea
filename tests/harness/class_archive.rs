//! Class data sharing archives, which save about a third of the CPU time of a Java server's start.
//!
//! While a class path has no archive, its JVMs record the classes that they load. `rig install` builds the archive from
//! those records. A JVM ignores an archive that does not match its JDK or its jars.

use std::collections::HashSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::cache;
use crate::java::Shift;

const DIRECTORY: &str = "class-archives";
const ARCHIVE: &str = "classes.jsa";
const RECORDS: &str = "records";

/// The flag, if any, for a JVM whose class path starts with `classpath`.
pub(crate) fn flag(java: impl AsRef<Path>, classpath: &str, clock: Shift) -> Result<Option<String>> {
    let java = java.as_ref().to_string_lossy();
    let directory = cache::entry(
        &format!("{DIRECTORY}/{}", cache::key([&*java, classpath])),
        |directory| directory.join(RECORDS).is_dir(),
        |directory| {
            fs::write(directory.join("java"), &*java)?;
            fs::write(directory.join("classpath"), classpath)?;
            Ok(fs::create_dir(directory.join(RECORDS))?)
        },
    )?;
    let archive = directory.join(ARCHIVE);
    Ok(if archive.is_file() {
        // JDK 17 can crash if the clock agent rewrites archived classes.
        (clock == Shift::NONE).then(|| format!("-XX:SharedArchiveFile={}", archive.display()))
    } else {
        Some(format!("-XX:DumpLoadedClassList={}/%p", directory.join(RECORDS).display()))
    })
}

/// Builds an archive for each class path that has records. A failure only warns, because the JVMs work without one.
pub fn build_recorded() -> Result<()> {
    let root = cache::root()?.join(DIRECTORY);
    cache::locked(DIRECTORY, || {
        std::thread::scope(|scope| {
            for directory in fs::read_dir(&root).into_iter().flatten().flatten().map(|entry| entry.path()) {
                scope.spawn(move || {
                    if let Err(e) = build(&directory) {
                        eprintln!("warning: JVMs start without the class archive in {}: {e:#}", directory.display());
                    }
                });
            }
        });
        Ok(())
    })
}

fn build(directory: &Path) -> Result<()> {
    let mut records = Vec::new();
    for file in fs::read_dir(directory.join(RECORDS))? {
        let file = file?.path();
        records.push(String::from_utf8_lossy(&fs::read(&file)?).into_owned());
        fs::remove_file(file)?;
    }
    if records.is_empty() || directory.join(ARCHIVE).is_file() {
        return Ok(());
    }
    fs::write(directory.join("classes.txt"), merge(&records).join("\n") + "\n")?;
    let mut java = Command::new(fs::read_to_string(directory.join("java"))?);
    java.args(["-Xshare:dump", "-Xlog:disable", "-XX:+UseSerialGC", "-Xmx512m"])
        .args(["-XX:SharedClassListFile=classes.txt", "-XX:SharedArchiveFile=partial.jsa", "-cp"])
        .arg(fs::read_to_string(directory.join("classpath"))?)
        .current_dir(directory);
    cache::run(&mut java, "install a JDK, 17 or newer")?;
    fs::rename(directory.join("partial.jsa"), directory.join(ARCHIVE)).context("finishing the archive")
}

/// The classes and lambdas of all records, in the order of their first use.
fn merge(records: &[String]) -> Vec<&str> {
    let mut seen = HashSet::new();
    // A killed JVM can leave half a line.
    let lines = records.iter().flat_map(|record| record.split_inclusive('\n')).filter_map(|it| it.strip_suffix('\n'));
    lines
        // Ids are local to a record, and the classes of custom loaders refer to them.
        .filter(|line| !line.contains(" source: ") && !line.starts_with("@cp "))
        .map(|line| line.split_once(" id: ").map_or(line, |(class, _)| class))
        .filter(|line| seen.insert(*line))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merge_keeps_each_complete_class_and_lambda_once() {
        let records = [
            "a/A id: 0\n@lambda-proxy a/A run\nb/Half",
            "a/B id: 0\na/A id: 1\nplugin/C id: 2 super: 0 source: c.jar\n@cp a/A 1 2\n",
        ];
        assert_eq!(merge(&records.map(str::to_owned)), ["a/A", "@lambda-proxy a/A run", "a/B"]);
    }
}
