//! Buffers plan items on disk and writes the plan file.

use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Seek, Write};

use trimtab_events::{Plan, PlanDocument, PlanItem, PlanNotes};
use trimtab_runtime::worker::Failure;
use trimtab_target_api::Class;

/// Plan items in a temporary file, because the plan of a large cluster does not fit in memory.
pub struct Spool {
    file: BufWriter<File>,
    count: u64,
    write_error: Option<std::io::Error>,
}

impl Spool {
    /// Creates an empty spool.
    ///
    /// # Errors
    /// When the temporary file cannot be created.
    pub fn new() -> Result<Spool, Failure> {
        let directory = std::env::temp_dir();
        let file = tempfile::tempfile_in(&directory).map_err(|e| {
            let path = directory.display();
            let why = format!(
                "cannot create a temporary file for the plan in {path}: {e}; set TMPDIR to a writable directory"
            );
            Failure::new(Class::Transient, why)
        })?;
        Ok(Spool { file: BufWriter::new(file), count: 0, write_error: None })
    }

    /// Adds an item. A write error is returned by the next read.
    pub fn push(&mut self, item: &PlanItem) {
        self.count += 1;
        let written = serde_json::to_writer(&mut self.file, item).map_err(std::io::Error::from);
        if let Err(e) = written.and_then(|()| self.file.write_all(b"\n")) {
            self.write_error.get_or_insert(e);
        }
    }

    /// The number of items.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// The items, as one line of JSON each.
    ///
    /// # Errors
    /// When an item could not be written, or the file cannot be read.
    pub fn lines(&mut self) -> std::io::Result<impl Iterator<Item = std::io::Result<String>> + '_> {
        if let Some(e) = self.write_error.take() {
            return Err(e);
        }
        self.file.flush().and_then(|()| self.file.rewind())?;
        Ok(BufReader::new(self.file.get_ref()).lines())
    }

    /// Writes the whole plan as one JSON object. `items` is the last field, so the items are streamed after `head`.
    ///
    /// # Errors
    /// When `out` cannot be written, or the items cannot be read.
    pub fn write(&mut self, head: &Plan, out: &mut dyn Write) -> std::io::Result<()> {
        self.write_document(&PlanDocument { notes: PlanNotes::default(), plan: head.clone() }, out)
    }

    /// [`Spool::write`], with the optional fields.
    pub fn write_document(&mut self, head: &PlanDocument, out: &mut dyn Write) -> std::io::Result<()> {
        let text = serde_json::to_string(head)?;
        let open = text.strip_suffix("]}").ok_or_else(|| {
            std::io::Error::other("cannot write the plan: its header must end with an empty list of items")
        })?;
        out.write_all(open.as_bytes())?;
        for (index, line) in self.lines()?.enumerate() {
            out.write_all(if index == 0 { b"\n" } else { b",\n" })?;
            out.write_all(line?.as_bytes())?;
        }
        out.write_all(b"\n]}\n").and_then(|()| out.flush())
    }
}
