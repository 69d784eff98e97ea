//! Unclean log dirs that a real broker writes once and the cache keeps.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result};

use super::release::CLIENT;
use super::{KafkaRig, Release, copy};
use crate::cache;

/// Describes an unclean log dir: its cache name, broker settings and rounds of client commands. The last round ends
/// with `kill -9`, and the others with a clean shutdown.
#[derive(Clone, Debug)]
pub struct UncleanLogDir<'a> {
    /// Name in the cache.
    pub name: &'a str,
    /// Lines of server.properties.
    pub settings: &'a [&'a str],
    /// Commands of [`KafkaRig::client`].
    pub rounds: Vec<Vec<String>>,
    /// Megabytes of heap.
    pub heap_mb: u32,
}

/// Returns the cached log dir of a [`UncleanLogDir`] and its creation time, creating it if necessary.
pub fn unclean_log_dir(recipe: &UncleanLogDir<'_>) -> Result<(PathBuf, i64)> {
    let commands: Vec<&str> = recipe.rounds.iter().flatten().map(String::as_str).collect();
    let texts = [Release::V4_4.pom(), CLIENT, include_str!("config.rs"), include_str!("unclean.rs")];
    let key = cache::key(texts.into_iter().chain(recipe.settings.iter().copied()).chain(commands));
    let folder = cache::entry(
        &format!("kafka/{}-{key}", recipe.name),
        |folder| folder.join("made").is_file(),
        |folder| create_log_dir(recipe, folder),
    )?;
    let made =
        fs::read_to_string(folder.join("made"))?.trim().parse().context("reading the log dir's creation time")?;
    Ok((folder.join("logs"), made))
}

fn create_log_dir(recipe: &UncleanLogDir<'_>, folder: &Path) -> Result<()> {
    let started = Instant::now();
    let mut builder = KafkaRig::builder().heap_mb(recipe.heap_mb);
    for line in recipe.settings {
        builder = builder.setting(line);
    }
    let mut rig = builder.start()?;
    for (i, round) in recipe.rounds.iter().enumerate() {
        let mut client = rig.client()?;
        client.run_all(round.iter().map(String::as_str)).context("filling the broker")?;
        // The client exits without closing anything, so that open transactions stay open.
        drop(client);
        if i + 1 < recipe.rounds.len() {
            rig.stop()?;
            rig.start()?;
        }
    }
    rig.kill9()?;
    copy(rig.log_dir(), &folder.join("logs"))?;
    fs::write(folder.join("made"), crate::now_ms().to_string())?;
    eprintln!("rig: created the unclean Kafka log dir {} in {} s", recipe.name, started.elapsed().as_secs());
    Ok(())
}
