//! Generates the log dir of a killed broker without running one.
//!
//! The layout follows `tests/data/kafka/unclean-small.tar.zst`. Rolled segments have trimmed indexes, every roll has
//! left a producer snapshot, and the active segment has preallocated indexes that start with its entries.

use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use anyhow::Result;

/// Just below the producer's default `batch.size`, and above the default `index.interval.bytes`.
const BATCH_BYTES: usize = 16_000;
const HEADER_BYTES: usize = 61;
const RECORDS_PER_BATCH: i32 = 16;
/// Idempotent producers that write to each partition in turn.
const PRODUCERS: i64 = 3;
/// The default `segment.index.bytes`.
const INDEX_BYTES: u64 = 10 << 20;

/// The partitions of a log dir, which all have the same content.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    pub(crate) partitions: usize,
    /// Sizes of the segments before the recovery point.
    pub(crate) flushed: &'static [usize],
    /// Sizes of the segments after the recovery point. The last one is the active segment.
    pub(crate) unflushed: &'static [usize],
}

/// Writes a log dir into the empty directory `dir` and returns the number of unflushed bytes.
pub(crate) fn generate(shape: &Shape, dir: &Path) -> Result<usize> {
    let mut writer = PartitionWriter::new(dir.join("bench-0"))?;
    for &bytes in shape.flushed {
        writer.write_segment(bytes, false)?;
    }
    let recovery_point = writer.next_batch;
    for (i, &bytes) in shape.unflushed.iter().enumerate() {
        writer.write_segment(bytes, i + 1 == shape.unflushed.len())?;
    }
    for partition in 1..shape.partitions {
        trimtab_tests::kafka::copy(&writer.dir, &dir.join(format!("bench-{partition}")))?;
    }

    let checkpoint = |offset: i64| {
        let lines: Vec<String> =
            (0..shape.partitions).map(|partition| format!("bench {partition} {offset}\n")).collect();
        format!("0\n{}\n{}", lines.len(), lines.concat())
    };
    for (name, text) in [
        ("meta.properties", "version=1\nnode.id=1\ncluster.id=bench\ndirectory.id=AAAAAAAAAAAAAAAAAAAAAQ\n"),
        ("recovery-point-offset-checkpoint", &checkpoint(first_offset(recovery_point))),
        ("replication-offset-checkpoint", &checkpoint(first_offset(writer.next_batch))),
        ("log-start-offset-checkpoint", "0\n0\n"),
        ("cleaner-offset-checkpoint", ""),
        (".lock", ""),
    ] {
        fs::write(dir.join(name), text)?;
    }
    Ok(shape.partitions * usize::try_from(writer.next_batch - recovery_point)? * BATCH_BYTES)
}

/// The first offset of a partition's `batch`-th batch.
fn first_offset(batch: i64) -> i64 {
    batch * i64::from(RECORDS_PER_BATCH)
}

fn last_offset(batch: i64) -> i64 {
    first_offset(batch + 1) - 1
}

fn first_sequence(batch: i64) -> i32 {
    first_offset(batch / PRODUCERS) as i32
}

struct PartitionWriter {
    dir: PathBuf,
    next_batch: i64,
    /// The timestamp of the first batch. It is recent, so that no producer expires during recovery.
    start_ms: i64,
    /// Stands in for the records of a batch. Recovery checksums them but does not parse them.
    payload: Vec<u8>,
}

impl PartitionWriter {
    fn new(dir: PathBuf) -> Result<Self> {
        fs::create_dir(&dir)?;
        fs::write(dir.join("partition.metadata"), "version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAAAg")?;
        fs::write(dir.join("leader-epoch-checkpoint"), "0\n1\n0 0\n")?;
        let payload = (0..=u8::MAX).cycle().take(BATCH_BYTES - HEADER_BYTES).collect();
        Ok(Self { dir, next_batch: 0, start_ms: trimtab_tests::now_ms() - 600_000, payload })
    }

    fn path(&self, offset: i64, extension: &str) -> PathBuf {
        self.dir.join(format!("{offset:020}.{extension}"))
    }

    fn timestamp(&self, batch: i64) -> i64 {
        self.start_ms + batch
    }

    fn write_segment(&mut self, bytes: usize, is_active: bool) -> Result<()> {
        let base = first_offset(self.next_batch);
        let mut log = BufWriter::with_capacity(1 << 20, File::create(self.path(base, "log"))?);
        let (mut offset_index, mut time_index) = (Vec::new(), Vec::new());
        for position in (0..bytes / BATCH_BYTES).map(|i| i * BATCH_BYTES) {
            let batch = self.next_batch;
            log.write_all(&self.batch_header(batch))?;
            log.write_all(&self.payload)?;
            // Every batch exceeds the index interval, so all but the first are indexed.
            if position > 0 {
                let relative_offset = i32::try_from(last_offset(batch) - base)?.to_be_bytes();
                offset_index.extend(relative_offset);
                offset_index.extend(i32::try_from(position)?.to_be_bytes());
                time_index.extend(self.timestamp(batch).to_be_bytes());
                time_index.extend(relative_offset);
            }
            self.next_batch += 1;
        }
        log.flush()?;
        for (extension, entries, entry_bytes) in [("index", offset_index, 8), ("timeindex", time_index, 12)] {
            let mut file = File::create(self.path(base, extension))?;
            file.write_all(&entries)?;
            if is_active {
                file.set_len(INDEX_BYTES / entry_bytes * entry_bytes)?;
            }
        }
        if !is_active {
            fs::write(self.path(first_offset(self.next_batch), "snapshot"), self.snapshot())?;
        }
        Ok(())
    }

    /// The header of an uncompressed record batch in message format 2.
    fn batch_header(&self, batch: i64) -> Vec<u8> {
        let timestamp = self.timestamp(batch).to_be_bytes();
        let checksummed = [
            &0_i16.to_be_bytes()[..], // attributes
            &(RECORDS_PER_BATCH - 1).to_be_bytes(),
            &timestamp,
            &timestamp,
            &(batch % PRODUCERS).to_be_bytes(),
            &0_i16.to_be_bytes(), // producer epoch
            &first_sequence(batch).to_be_bytes(),
            &RECORDS_PER_BATCH.to_be_bytes(),
        ]
        .concat();
        [
            &first_offset(batch).to_be_bytes()[..],
            &(BATCH_BYTES as i32 - 12).to_be_bytes(), // length after this field
            &0_i32.to_be_bytes(),                     // leader epoch
            &[2],                                     // magic
            &crc32c::crc32c_append(crc32c::crc32c(&checksummed), &self.payload).to_be_bytes(),
            &checksummed,
        ]
        .concat()
    }

    /// A producer snapshot (version 1) with the latest batch of each producer, in the order of their ids.
    fn snapshot(&self) -> Vec<u8> {
        let mut batches: Vec<i64> = ((self.next_batch - PRODUCERS).max(0)..self.next_batch).collect();
        batches.sort_by_key(|batch| batch % PRODUCERS);
        let mut entries = (batches.len() as i32).to_be_bytes().to_vec();
        for batch in batches {
            entries.extend((batch % PRODUCERS).to_be_bytes());
            entries.extend(0_i16.to_be_bytes()); // producer epoch
            entries.extend((first_sequence(batch) + RECORDS_PER_BATCH - 1).to_be_bytes());
            entries.extend(last_offset(batch).to_be_bytes());
            entries.extend((RECORDS_PER_BATCH - 1).to_be_bytes());
            entries.extend(self.timestamp(batch).to_be_bytes());
            entries.extend((-1_i32).to_be_bytes()); // no coordinator epoch
            entries.extend((-1_i64).to_be_bytes()); // no open transaction
        }
        [&1_i16.to_be_bytes()[..], &crc32c::crc32c(&entries).to_be_bytes(), &entries].concat()
    }
}
