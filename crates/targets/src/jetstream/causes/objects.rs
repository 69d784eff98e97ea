//! Divides an object store into objects, delete markers and chunks without an object.
//!
//! A client writes an object's chunks to `$O.BUCKET.C.NUID`, and then its description to `$O.BUCKET.M.NAME`.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use futures::stream::{self, StreamExt};
use serde::Deserialize;
use trimtab_events::internal::byte_causes::{Cause, StoredPart};
use trimtab_events::internal::count;
use trimtab_events::internal::units::show_seconds;
use trimtab_target_api::Result;

use super::reads::MAX_SUBJECTS;
use super::{Diagnosis, MAX_NAMED};
use crate::jetstream::api::parse_response;
use crate::jetstream::names::is_token;
use crate::jetstream::responses::{StreamLayout, nanoseconds};

/// The most objects of one store that are read. Each takes a request.
const MAX_OBJECTS: usize = 1_000;
const CONCURRENT_READS: usize = 8;
/// Younger chunks may belong to an upload that is still running.
const UPLOAD_TIMEOUT_S: i64 = 86_400;

#[derive(Deserialize)]
struct Object {
    nuid: String,
    #[serde(default)]
    size: u64,
    #[serde(default)]
    deleted: bool,
}

/// The size of a message without its payload, as the server counts it.
fn overhead(layout: StreamLayout, subject: &str, headers: &[u8]) -> u64 {
    let record = match (layout.is_in_memory, headers.is_empty()) {
        (true, _) => 16,
        (false, true) => 30,
        (false, false) => 34,
    };
    (record + subject.len() + headers.len()) as u64
}

fn add(part: &mut StoredPart, messages: u64, bytes: u64) {
    (part.messages, part.bytes) = (part.messages.saturating_add(messages), part.bytes.saturating_add(bytes));
}

impl Diagnosis<'_> {
    pub(super) async fn divide_objects(&self, layout: StreamLayout) -> Result<Vec<StoredPart>> {
        let bucket = self.name.strip_prefix("OBJ_").unwrap_or_default();
        let list = self.command("to list the objects", "object ls {}", &[bucket]);
        let unchecked = |why: &str| {
            let step = "compare the total size of its objects with the store's size";
            Ok(vec![
                self.part(Cause::UNCHECKED_OBJECTS, self.stream.messages, step)
                    .with([why.to_owned()])
                    .with(list.clone()),
            ])
        };
        if self.stream.sources > 0 {
            return unchecked("the store has sources, so a description may arrive long after its chunks");
        } else if layout.subjects > MAX_SUBJECTS {
            return unchecked(&format!("the store has more than {MAX_SUBJECTS} subjects"));
        }
        let now = self.read_stream(true).await?;
        let (mut chunks, mut descriptions) = (BTreeMap::new(), Vec::new());
        for (subject, messages) in now.subjects.unwrap_or_default() {
            match subject.strip_prefix(&format!("$O.{bucket}.")).and_then(|rest| rest.split_once('.')) {
                Some(("C", nuid)) if is_token(nuid) => drop(chunks.insert(nuid.to_owned(), (subject, messages))),
                Some(("M", name)) if !name.contains(['*', '>']) => descriptions.push((subject, messages)),
                _ => return unchecked(&format!("subject {subject:?} is not in the format of an object store")),
            }
        }
        if (chunks.len() + descriptions.len()) as u64 != now.layout.subjects {
            return unchecked("the store's subjects changed while they were listed");
        } else if descriptions.len() > MAX_OBJECTS {
            return unchecked(&format!("the store has more than {MAX_OBJECTS} objects and delete markers"));
        }
        let mut objects = self.part(Cause::OBJECTS, 0, "delete the objects that are no longer needed").with(list);
        let mut markers = self.part(
            Cause::DELETE_MARKERS,
            0,
            "remove them once all watchers have seen them (details in `plan --explain`)",
        );
        let read = |(subject, messages): (String, u64)| async move {
            (self.read_last(self.name, &subject).await, subject, messages)
        };
        let mut reads = stream::iter(descriptions).map(read).buffered(CONCURRENT_READS);
        while let Some((message, subject, messages)) = reads.next().await {
            let message = message?;
            let object: Object = parse_response(&subject, &message.data)?;
            let bytes = messages.saturating_mul(overhead(layout, &subject, &message.hdrs) + message.data.len() as u64);
            add(if object.deleted { &mut markers } else { &mut objects }, messages, bytes);
            if !object.deleted
                && let Some((subject, messages)) = chunks.remove(&object.nuid)
            {
                add(
                    &mut objects,
                    messages,
                    messages.saturating_mul(overhead(layout, &subject, &[])).saturating_add(object.size),
                );
            }
            // Removing a marker that has a predecessor would bring the object back.
            if object.deleted && messages == 1 && markers.details.len() < MAX_NAMED {
                markers.details.extend(self.command(
                    "to remove a marker",
                    "stream rmm {} {}",
                    &[self.name, &message.seq.to_string()],
                ));
            }
        }
        let mut orphans = self.describe_orphans(chunks.into_values().collect()).await;
        if orphans.messages > 0 {
            orphans.bytes = now.stream.bytes.saturating_sub(objects.bytes).saturating_sub(markers.bytes);
        }
        Ok(vec![objects, markers, orphans])
    }

    async fn describe_orphans(&self, mut subjects: Vec<(String, u64)>) -> StoredPart {
        subjects.sort_by_key(|(_, messages)| Reverse(*messages));
        let total = subjects.iter().map(|(_, messages)| *messages).fold(0, u64::saturating_add);
        let step = format!("plan again in {}, because an upload may still be running", show_seconds(UPLOAD_TIMEOUT_S));
        let mut part = self.part(Cause::ORPHAN_CHUNKS, total, step);
        for (subject, messages) in subjects.iter().take(MAX_NAMED) {
            let chunks = format!("subject {subject:?} has {}", count(messages, "chunk"));
            let written_ns = match self.read_last(self.name, subject).await {
                Ok(last) => nanoseconds(&last.time).unwrap_or(i64::MAX),
                Err(e) => return part.with([format!("{chunks} of unknown age: {e}")]),
            };
            let age_s = ((self.stream.read_ms - written_ns / 1_000_000) / 1_000).max(0);
            part.details.push(format!("{chunks}, last written {} ago", show_seconds(age_s)));
            if age_s >= UPLOAD_TIMEOUT_S {
                "if their uploads have ended, purge them (details in `plan --explain`)".clone_into(&mut part.next_step);
                part.details.extend(self.command(
                    "to purge them",
                    "stream purge {} --subject {}",
                    &[self.name, subject],
                ));
            }
        }
        part
    }
}
