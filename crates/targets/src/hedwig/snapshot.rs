//! Reads a region's metadata from a snapshot; see [`crate::snapshot`].
//!
//! A file in *scan order* has the region's own nodes first, then the topics sorted by name, each followed by its child
//! nodes. It is read in one pass with constant memory. Other files are first sorted on disk.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{self, BoxStream, StreamExt};
use rusqlite::{Connection, params};
use trimtab_events::{Candidate, Evidence, Scope, split_subscriber};

use super::scope::TopicFilter;
use super::topic::{self, PARTS, Settings, Topic};
use super::znodes::{self};
use crate::snapshot::{
    Emit, Header, Lines, Node, NodeError, NodeResult, SnapshotFile, TakeNode, invalid, items, parse_line,
};
use crate::{Inventory, Item, ReadsOf};
use trimtab_target_api::{Class, Result, TargetError, Undecodable};

/// Items per batch from the reading thread to the consumer.
const BATCH: usize = 256;

/// A snapshot file as an inventory. It has one shard, the whole file.
pub struct HedwigSnapshot {
    file: SnapshotFile,
    settings: Arc<Settings>,
}

/// The role of a node in a region's metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NodeRole<'p> {
    Elsewhere,
    Layout,
    Hosts,
    Host(&'p str),
    Topics,
    /// A topic, or a prefix of topic names.
    Name(&'p str),
    Hub(&'p str),
    Ledgers(&'p str),
    Subscribers(&'p str),
    Subscriber(&'p str, &'p str),
}

fn place<'p>(path: &'p str, root: &str) -> NodeRole<'p> {
    let Some(rest) = path.strip_prefix(root).and_then(|rest| rest.strip_prefix('/')) else {
        return NodeRole::Elsewhere;
    };
    match rest {
        "managers/METADATA/LAYOUT" => return NodeRole::Layout,
        "hosts" => return NodeRole::Hosts,
        "topics" => return NodeRole::Topics,
        _ => {}
    }
    if let Some(host) = rest.strip_prefix("hosts/") {
        return if host.contains('/') { NodeRole::Elsewhere } else { NodeRole::Host(host) };
    }
    let Some(name) = rest.strip_prefix("topics/") else { return NodeRole::Elsewhere };
    // The first segment is always a name. After it, `hub`, `ledgers` or `subscribers` ends the topic name.
    let mut at = name.find('/').unwrap_or(name.len());
    while at < name.len() {
        let part = &name[at + 1..];
        let end = part.find('/').unwrap_or(part.len());
        if PARTS.contains(&&part[..end]) {
            let topic = &name[..at];
            let below = part[end..].strip_prefix('/');
            return match (&part[..end], below) {
                ("hub", None) => NodeRole::Hub(topic),
                ("ledgers", None) => NodeRole::Ledgers(topic),
                ("subscribers", None) => NodeRole::Subscribers(topic),
                ("subscribers", Some(id)) if !id.contains('/') => NodeRole::Subscriber(topic, id),
                // A slash in a subscriber ID creates such nodes, and no hub reads them again.
                _ => NodeRole::Elsewhere,
            };
        }
        at += 1 + end;
    }
    NodeRole::Name(name)
}

/// The sort key for scan order: the region's nodes first, then by topic, part and name.
fn order<'p>(place: NodeRole<'p>) -> Option<(i64, &'p str, i64, &'p str)> {
    Some(match place {
        NodeRole::Elsewhere => return None,
        NodeRole::Layout => (0, "", 0, ""),
        NodeRole::Hosts => (0, "", 1, ""),
        NodeRole::Host(host) => (0, "", 2, host),
        NodeRole::Topics => (0, "", 3, ""),
        NodeRole::Name(topic) => (1, topic, 0, ""),
        NodeRole::Hub(topic) => (1, topic, 1, ""),
        NodeRole::Ledgers(topic) => (1, topic, 2, ""),
        NodeRole::Subscribers(topic) => (1, topic, 3, ""),
        NodeRole::Subscriber(topic, id) => (1, topic, 4, id),
    })
}

/// Assembles topics from nodes in scan order.
struct Assembler<'f> {
    root: String,
    settings: &'f Settings,
    filter: &'f TopicFilter,
    /// Each hub's registration zxid, or `None` if the file has no `hosts` node.
    hosts: Option<HashMap<String, i64>>,
    /// The child count that the `topics` node reports, and the count found in the file.
    names: (Option<u64>, u64),
    topic: Option<PartialTopic>,
    wanted: bool,
}

/// A topic whose nodes are still being read.
struct PartialTopic {
    topic: Topic,
    /// The child count that the `subscribers` node reports.
    expected: Option<u64>,
}

impl<'f> Assembler<'f> {
    fn new(settings: &'f Settings, filter: &'f TopicFilter) -> Assembler<'f> {
        let root = settings.root();
        Assembler { root, settings, filter, wanted: true, hosts: None, names: (None, 0), topic: None }
    }

    /// Returns the current topic. If `name` is a different topic, finishes the current one first.
    fn open(&mut self, name: &str, emit: Emit<'_>) -> &mut PartialTopic {
        if self.topic.as_ref().is_some_and(|open| open.topic.name != name) {
            self.close(emit);
        }
        self.topic.get_or_insert_with(|| PartialTopic {
            topic: Topic {
                name: name.to_owned(),
                owner: Evidence::Absent,
                ledgers: Evidence::Absent,
                subscribers: Vec::new(),
            },
            expected: None,
        })
    }

    /// Processes one node. Returns false if the consumer has stopped.
    fn node(&mut self, node: Node<'_>, emit: Emit<'_>) -> NodeResult<bool> {
        match place(node.path, &self.root) {
            NodeRole::Elsewhere => {}
            NodeRole::Layout => {
                let layout = znodes::layout(node.value).map_err(|e| Undecodable(format!("{}: {e}", node.path)))?;
                layout.check_supported()?;
            }
            NodeRole::Hosts => drop(self.hosts.get_or_insert_default()),
            NodeRole::Host(host) => {
                self.hosts.get_or_insert_default().insert(host.to_owned(), node.stat.created_zxid);
            }
            NodeRole::Topics => self.names.0 = Some(node.stat.children),
            NodeRole::Name(name) => {
                self.names.1 += u64::from(!name.contains('/'));
                self.open(name, emit);
            }
            NodeRole::Hub(name) => {
                let owner = match znodes::hub_info(node.value) {
                    Err(e) => Evidence::Unknown(format!("cannot decode the topic's hub node: {e}")),
                    Ok(info) => match &self.hosts {
                        None => Evidence::Unknown("the snapshot has no hosts node".to_owned()),
                        Some(hosts) => {
                            let registered = hosts.get(&info.address.to_string()).copied();
                            Evidence::Present(topic::owner(info, node.stat, registered))
                        }
                    },
                };
                self.open(name, emit).topic.owner = owner;
            }
            NodeRole::Ledgers(name) => self.open(name, emit).topic.ledgers = topic::ledgers(node.value, node.stat),
            NodeRole::Subscribers(name) => self.open(name, emit).expected = Some(node.stat.children),
            NodeRole::Subscriber(name, id) => {
                let subscriber = topic::subscriber(id, node.value, node.stat);
                self.open(name, emit).topic.subscribers.push(subscriber);
            }
        }
        Ok(self.wanted)
    }

    fn send(&mut self, item: Item, emit: Emit<'_>) {
        self.wanted = self.wanted && emit(item);
    }

    fn close(&mut self, emit: Emit<'_>) {
        let Some(PartialTopic { topic, expected }) = self.topic.take() else { return };
        if !self.filter.topic(&topic.name) {
            return;
        }
        let found = topic.subscribers.len() as u64;
        match expected {
            // A missing subscriber may be the one that is furthest behind.
            Some(expected) if expected != found => {
                let message = format!(
                    "subscriber count mismatch for {}: the snapshot has {found}, but the node reports {expected}",
                    topic.name
                );
                self.send(Item::Problem(message), emit);
            }
            None if found > 0 => {
                let message = format!("the snapshot has no subscriber count for {}", topic.name);
                self.send(Item::Problem(message), emit);
            }
            _ => {
                if let Some(candidate) = topic::candidate(&topic, self.settings) {
                    self.send(Item::Candidate(candidate), emit);
                }
            }
        }
    }

    fn finish(&mut self, emit: Emit<'_>) {
        self.close(emit);
        let root = format!("{}/topics", self.root);
        match self.names {
            (Some(expected), found) if expected != found && self.filter.only().is_none() => {
                let message = format!(
                    "child count mismatch for {root}: the snapshot has {found}, but the node reports {expected}"
                );
                self.send(Item::Problem(message), emit);
            }
            (None, 0) => {
                let message = format!("the snapshot has no {root}; check zk_prefix and region");
                self.send(Item::Problem(message), emit);
            }
            _ => {}
        }
    }
}

impl HedwigSnapshot {
    /// Opens a snapshot and reads its header.
    ///
    /// # Errors
    /// If the file cannot be read, or its first line is not a node.
    pub fn open(path: &Path, settings: Settings) -> Result<HedwigSnapshot> {
        Ok(HedwigSnapshot { file: SnapshotFile::open(path)?, settings: Arc::new(settings) })
    }

    /// The header from the file's first line.
    pub fn header(&self) -> &Header {
        &self.file.header
    }

    fn read(&self, filter: &TopicFilter, emit: Emit<'_>) -> Result<()> {
        let mut assembler = Assembler::new(&self.settings, filter);
        if self.file.header.scan_order {
            let mut last = None;
            self.file.read_in_order(&mut |node| {
                if let Some((group, topic, rank, name)) = order(place(node.path, &assembler.root)) {
                    let key = Some((group, topic.to_owned(), rank, name.to_owned()));
                    if key < last {
                        return Err(NodeError::OutOfOrder(node.path.to_owned()));
                    }
                    last = key;
                }
                assembler.node(node, emit)
            })?;
        } else {
            self.read_sorted(&mut |node| assembler.node(node, emit))?;
        }
        assembler.finish(emit);
        Ok(())
    }

    /// Passes the nodes of an unsorted file to `take` in scan order. A temporary database's cache bounds memory use.
    fn read_sorted(&self, take: TakeNode<'_>) -> Result<()> {
        let failed = |e: rusqlite::Error| {
            let what = format!("sorting snapshot {}", self.file.path.display());
            TargetError::new(Class::Transient, what, format!("{e}; check the free space in the temporary directory"))
        };
        let root = self.settings.root();
        // An empty name opens a temporary database, which spills to disk and is removed when it is closed.
        let mut db = Connection::open("").map_err(failed)?;
        let setup = "PRAGMA journal_mode=OFF; PRAGMA synchronous=OFF; PRAGMA cache_size=-32768; PRAGMA temp_store=FILE;
            CREATE TABLE node (part INT, topic TEXT, rank INT, name TEXT, line BLOB,
                PRIMARY KEY (part, topic, rank, name)) WITHOUT ROWID;";
        db.execute_batch(setup).map_err(failed)?;
        let load = db.transaction().map_err(failed)?;
        {
            let mut insert = load.prepare("INSERT OR REPLACE INTO node VALUES (?, ?, ?, ?, ?)").map_err(failed)?;
            let mut lines = Lines::open(&self.file.path)?;
            while lines.next_line()? {
                self.file.lines.fetch_add(1, Ordering::Relaxed);
                let line = parse_line(lines.bytes()).map_err(|why| lines.error(why))?;
                if let Some((part, topic, rank, name)) = order(place(&line.path, &root)) {
                    insert.execute(params![part, topic, rank, name, lines.bytes()]).map_err(failed)?;
                }
            }
        }
        load.commit().map_err(failed)?;
        let mut nodes = db.prepare("SELECT line FROM node ORDER BY part, topic, rank, name").map_err(failed)?;
        let mut rows = nodes.query([]).map_err(failed)?;
        let mut value = Vec::new();
        while let Some(row) = rows.next().map_err(failed)? {
            let bytes = row.get_ref(0).and_then(|value| Ok(value.as_blob()?)).map_err(failed)?;
            let line = parse_line(bytes).map_err(|why| invalid(&self.file.path, why))?;
            let stat = line.decoded(&mut value).map_err(|why| invalid(&self.file.path, why))?;
            if !take(Node { path: &line.path, value: &value, stat }).map_err(|why| invalid(&self.file.path, why))? {
                return Ok(());
            }
        }
        Ok(())
    }
}

impl Inventory for HedwigSnapshot {
    fn matched_filters(&self, scope: &Scope) -> Vec<String> {
        self.file.matches.of(scope)
    }

    fn identity(&self) -> BoxFuture<'_, Result<String>> {
        futures::future::ready(Ok(self.file.identity())).boxed()
    }

    fn shards<'a>(&'a self, _scope: &'a Scope) -> BoxFuture<'a, Result<Vec<String>>> {
        futures::future::ready(Ok(vec![String::new()])).boxed()
    }

    fn scan<'a>(&'a self, _shard: &'a str, scope: &'a Scope, _reads: ReadsOf<'a>) -> BoxStream<'a, Result<Item>> {
        let filter = match TopicFilter::new(scope, &self.settings) {
            Ok(filter) => filter.recording(&self.file.matches),
            Err(e) => return stream::once(futures::future::ready(Err(e))).boxed(),
        };
        let this = HedwigSnapshot { file: self.file.clone(), settings: self.settings.clone() };
        items(BATCH, move |emit| this.read(&filter, emit))
    }

    fn observe<'a>(&'a self, subject: &'a str) -> BoxFuture<'a, Result<Option<Candidate>>> {
        async move {
            let log = split_subscriber(subject).map_or(subject, |(log, _)| log).to_owned();
            let scope = Scope { topic: Some(log.clone()), ..Scope::default() };
            let mut items = self.scan("", &scope, &|_| crate::Reads::default());
            while let Some(item) = items.next().await {
                if let Item::Candidate(candidate) = item?
                    && candidate.subject() == log
                {
                    return Ok(Some(candidate));
                }
            }
            Ok(None)
        }
        .boxed()
    }

    fn operations(&self) -> u64 {
        self.file.lines.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_classified_by_role() {
        let of = |path| place(path, "/hedwig/r");
        assert_eq!(of("/hedwig/r/managers/METADATA/LAYOUT"), NodeRole::Layout);
        assert_eq!(of("/hedwig/r/hosts"), NodeRole::Hosts);
        assert_eq!(of("/hedwig/r/hosts/127.0.0.1:1:2"), NodeRole::Host("127.0.0.1:1:2"));
        assert_eq!(of("/hedwig/r/topics"), NodeRole::Topics);
        assert_eq!(of("/hedwig/r/topics/t"), NodeRole::Name("t"));
        assert_eq!(of("/hedwig/r/topics/ns/t"), NodeRole::Name("ns/t"));
        assert_eq!(of("/hedwig/r/topics/ns/t/hub"), NodeRole::Hub("ns/t"));
        assert_eq!(of("/hedwig/r/topics/t/ledgers"), NodeRole::Ledgers("t"));
        assert_eq!(of("/hedwig/r/topics/ns/t/subscribers"), NodeRole::Subscribers("ns/t"));
        assert_eq!(of("/hedwig/r/topics/ns/t/subscribers/s"), NodeRole::Subscriber("ns/t", "s"));
        assert_eq!(of("/hedwig/r/topics/t/subscribers/a/b"), NodeRole::Elsewhere);
        // Only a top-level topic can have the name of a part.
        assert_eq!(of("/hedwig/r/topics/hub"), NodeRole::Name("hub"));
        assert_eq!(of("/hedwig/r/topics/hub/ledgers"), NodeRole::Ledgers("hub"));
        assert_eq!(of("/hedwig/r/topics/t/ledgers/x"), NodeRole::Elsewhere);
        for other in ["/hedwig/r", "/hedwig/remote/topics/t", "/ledgers/L1", "/", ""] {
            assert_eq!(of(other), NodeRole::Elsewhere, "{other}");
        }
    }
}
