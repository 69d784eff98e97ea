//! A ZooKeeper proxy that records the operation, paths and time of every request.
//!
//! Tests use it to check that the metadata rate limit holds in every second across all clients (several proxies can
//! share one [`RequestLog`]), that a dry run writes nothing, and that a client survives a server that disappears or
//! hangs.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Result;

use crate::proxy::{Proxy, Tap};

/// The request types of ZooKeeper's protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(missing_docs, reason = "the names are those of the protocol")]
pub enum Op {
    Connect,
    Create,
    Delete,
    Exists,
    GetData,
    SetData,
    GetAcl,
    SetAcl,
    GetChildren,
    Sync,
    Ping,
    GetChildren2,
    Check,
    Multi,
    Create2,
    Reconfig,
    RemoveWatches,
    CreateContainer,
    CreateTtl,
    MultiRead,
    Auth,
    SetWatches,
    AddWatch,
    CloseSession,
    /// An unknown opcode. It counts as a write, because it may be one.
    Other(i32),
}

impl Op {
    pub(crate) fn from_number(number: i32) -> Self {
        match number {
            1 => Self::Create,
            2 => Self::Delete,
            3 => Self::Exists,
            4 => Self::GetData,
            5 => Self::SetData,
            6 => Self::GetAcl,
            7 => Self::SetAcl,
            8 => Self::GetChildren,
            9 => Self::Sync,
            11 => Self::Ping,
            12 => Self::GetChildren2,
            13 => Self::Check,
            14 => Self::Multi,
            15 => Self::Create2,
            16 => Self::Reconfig,
            17 | 18 => Self::RemoveWatches,
            19 => Self::CreateContainer,
            21 => Self::CreateTtl,
            22 => Self::MultiRead,
            100 => Self::Auth,
            101 | 105 => Self::SetWatches,
            106 => Self::AddWatch,
            -11 => Self::CloseSession,
            // getEphemerals, getAllChildrenNumber and whoAmI are reads.
            103 | 104 | 107 => Self::Exists,
            other => Self::Other(other),
        }
    }

    /// Whether the operation may change data.
    pub fn is_write(self) -> bool {
        matches!(
            self,
            Self::Create
                | Self::Delete
                | Self::SetData
                | Self::SetAcl
                | Self::Multi
                | Self::Create2
                | Self::Reconfig
                | Self::CreateContainer
                | Self::CreateTtl
                | Self::Other(_)
        )
    }

    /// Whether the operation only maintains the session.
    pub fn is_housekeeping(self) -> bool {
        matches!(self, Self::Connect | Self::Ping | Self::Auth | Self::SetWatches | Self::CloseSession)
    }
}

/// One request.
#[derive(Debug, Clone)]
pub struct Request {
    /// When the proxy read it, relative to the creation of the log.
    pub at: Duration,
    /// Its operation.
    pub op: Op,
    /// The number of operations: 1, or the size of a batch.
    pub weight: u64,
    /// Its path, if any, or the paths of all operations in a batch.
    pub paths: Vec<String>,
}

/// The requests that one or more proxies have seen.
#[derive(Debug, Clone)]
pub struct RequestLog {
    start: Instant,
    requests: Arc<Mutex<Vec<Request>>>,
    held: Arc<Mutex<Held>>,
    closes_sessions: Arc<AtomicBool>,
}

/// The request to hold back, and whether it has arrived.
#[derive(Debug, Default)]
struct Held {
    wanted: Option<(Op, String)>,
    arrived: bool,
}

impl Default for RequestLog {
    fn default() -> Self {
        Self { start: Instant::now(), requests: Arc::default(), held: Arc::default(), closes_sessions: Arc::default() }
    }
}

impl RequestLog {
    /// Holds back the next request for `op` on `path`, alone or in a batch, and everything after it on the same
    /// connection, as if the client had died just before sending it.
    pub fn hold(&self, op: Op, path: &str) {
        *self.held() = Held { wanted: Some((op, path.to_owned())), arrived: false };
    }

    /// Whether the request to hold back has arrived.
    pub fn is_holding(&self) -> bool {
        self.held().arrived
    }

    /// Sets whether the proxy closes a client's session when it disconnects, instead of letting the session expire.
    pub fn close_sessions_on_disconnect(&self, enabled: bool) {
        self.closes_sessions.store(enabled, Ordering::Relaxed);
    }

    fn held(&self) -> MutexGuard<'_, Held> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether `parts` contains the request to hold back. Only the first match is held.
    fn hold_if_matches(&self, parts: &[(Op, String)]) -> bool {
        let mut held = self.held();
        let caught =
            held.wanted.as_ref().is_some_and(|(wanted, at)| parts.iter().any(|(op, path)| op == wanted && path == at));
        if caught {
            *held = Held { wanted: None, arrived: true };
        }
        caught
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Request>> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// All requests so far, in order of time.
    pub fn requests(&self) -> Vec<Request> {
        let mut all = self.lock().clone();
        all.sort_by_key(|r| r.at);
        all
    }

    /// Discards the recorded requests. Times stay relative to the same start.
    pub fn clear(&self) {
        self.lock().clear();
    }

    /// The number of requests of each type. A batch counts once.
    pub fn counts(&self) -> BTreeMap<Op, u64> {
        let mut counts = BTreeMap::new();
        for request in self.lock().iter() {
            *counts.entry(request.op).or_default() += 1;
        }
        counts
    }

    /// The requests that may have changed something.
    pub fn writes(&self) -> Vec<Request> {
        let mut all = self.requests();
        all.retain(|r| r.op.is_write());
        all
    }

    /// The number of operations, without housekeeping. Each operation in a batch counts.
    pub fn operations(&self) -> u64 {
        self.operation_weights().iter().map(|(_, weight)| weight).sum()
    }

    /// The highest number of operations in any sliding window of this length.
    pub fn peak(&self, window: Duration) -> u64 {
        let operation_weights = self.operation_weights();
        let (mut first, mut in_window, mut peak) = (0, 0, 0);
        for (at, weight) in &operation_weights {
            in_window += weight;
            while operation_weights[first].0 + window <= *at {
                in_window -= operation_weights[first].1;
                first += 1;
            }
            peak = peak.max(in_window);
        }
        peak
    }

    /// The number of operations of each type in each interval of length `step`, from the creation of the log.
    pub fn series(&self, step: Duration) -> Vec<BTreeMap<Op, u64>> {
        let mut series: Vec<BTreeMap<Op, u64>> = Vec::new();
        for request in self.requests() {
            let index = (request.at.as_micros() / step.as_micros().max(1)) as usize;
            if series.len() <= index {
                series.resize_with(index + 1, BTreeMap::new);
            }
            *series[index].entry(request.op).or_default() += request.weight;
        }
        series
    }

    fn operation_weights(&self) -> Vec<(Duration, u64)> {
        self.requests().iter().filter(|r| !r.op.is_housekeeping()).map(|r| (r.at, r.weight)).collect()
    }
}

/// The running proxy.
#[derive(Debug)]
pub struct ZkProxy {
    proxy: Proxy,
    record: RequestLog,
}

impl ZkProxy {
    /// Starts a proxy for the ZooKeeper at `host:port`, with its own log.
    pub fn start(target: &str) -> Result<Self> {
        Self::with_record(target, &RequestLog::default())
    }

    /// Starts a proxy that writes to a shared log.
    pub fn with_record(target: &str, record: &RequestLog) -> Result<Self> {
        let shared = record.clone();
        Ok(Self { proxy: Proxy::start(target, move || RequestParser::new(shared.clone()))?, record: record.clone() })
    }

    /// `host:port` to connect to instead of ZooKeeper's.
    pub fn address(&self) -> &str {
        self.proxy.address()
    }

    /// The request log.
    pub fn record(&self) -> &RequestLog {
        &self.record
    }

    /// The underlying TCP proxy, for [`Proxy::cut`], [`Proxy::stall`] and [`Proxy::resume`].
    pub fn proxy(&self) -> &Proxy {
        &self.proxy
    }
}

/// Splits a client's bytes into requests. Each frame has a 4-byte length prefix. The first frame of a connection is the
/// connect request, and the others start with an xid and an opcode.
struct RequestParser {
    record: RequestLog,
    buffer: Vec<u8>,
    connected: bool,
    /// The client sent a four-letter command, which has no frames.
    is_four_letter_command: bool,
    /// A request was held back.
    is_held: bool,
    /// The forwarded bytes end at a request boundary.
    at_boundary: bool,
}

impl RequestParser {
    fn new(record: RequestLog) -> Self {
        Self {
            record,
            buffer: Vec::new(),
            connected: false,
            is_four_letter_command: false,
            is_held: false,
            at_boundary: false,
        }
    }

    fn record_request(&mut self, op: Op, body: &[u8]) {
        let mut reader = Jute(body);
        let (weight, parts) = match op {
            Op::Multi | Op::MultiRead => {
                let parts = reader.batch();
                (parts.len() as u64, parts)
            }
            op if op.is_housekeeping() => (1, vec![]),
            _ => (1, reader.string().map(|path| (op, path)).into_iter().collect()),
        };
        self.is_held |= self.record.hold_if_matches(&parts);
        let paths = parts.into_iter().map(|(_, path)| path).collect();
        let at = self.record.start.elapsed();
        self.record.lock().push(Request { at, op, weight, paths });
    }
}

impl Tap for RequestParser {
    fn client_sent(&mut self, bytes: &[u8]) {
        if self.is_four_letter_command {
            return;
        }
        let at_boundary = self.buffer.is_empty();
        self.buffer.extend_from_slice(bytes);
        if !self.connected && self.buffer.iter().take(4).all(u8::is_ascii_lowercase) {
            self.is_four_letter_command = true;
            return;
        }
        let buffer = std::mem::take(&mut self.buffer);
        let mut rest = buffer.as_slice();
        while let Some((head, tail)) = rest.split_first_chunk::<4>() {
            let length = u32::from_be_bytes(*head) as usize;
            let Some((frame, tail)) = tail.split_at_checked(length) else {
                break;
            };
            rest = tail;
            if !self.connected {
                self.connected = true;
                self.record_request(Op::Connect, &[]);
                continue;
            }
            let mut reader = Jute(frame);
            if let (Some(_), Some(kind)) = (reader.int(), reader.int()) {
                self.record_request(Op::from_number(kind), reader.0);
            }
        }
        self.buffer = rest.to_vec();
        self.at_boundary = if self.is_held { at_boundary } else { self.buffer.is_empty() };
    }

    fn passes(&self) -> bool {
        !self.is_held
    }

    /// A request that closes the client's session.
    fn last_words(&mut self) -> Option<Vec<u8>> {
        let should_close = self.record.closes_sessions.load(Ordering::Relaxed) && self.connected && self.at_boundary;
        should_close.then(|| [8, i32::MAX, -11].map(i32::to_be_bytes).concat())
    }
}

/// A decoder for ZooKeeper's encoding: big-endian integers, and length-prefixed strings and buffers.
pub(crate) struct Jute<'a>(pub(crate) &'a [u8]);

impl Jute<'_> {
    fn take(&mut self, n: usize) -> Option<&[u8]> {
        let (head, tail) = self.0.split_at_checked(n)?;
        self.0 = tail;
        Some(head)
    }

    pub(crate) fn int(&mut self) -> Option<i32> {
        let (head, tail) = self.0.split_first_chunk::<4>()?;
        self.0 = tail;
        Some(i32::from_be_bytes(*head))
    }

    fn bytes(&mut self) -> Option<&[u8]> {
        match self.int()? {
            -1 => Some(&[]),
            n => self.take(usize::try_from(n).ok()?),
        }
    }

    pub(crate) fn string(&mut self) -> Option<String> {
        self.bytes().map(|b| String::from_utf8_lossy(b).into_owned())
    }

    /// Decodes the operations and paths of a batch. Each operation's header has an opcode, an end flag and an unused
    /// integer.
    fn batch(&mut self) -> Vec<(Op, String)> {
        let mut parts = Vec::new();
        while let (Some(kind), Some(end), Some(_)) = (self.int(), self.take(1).map(|b| b[0] != 0), self.int()) {
            if end {
                break;
            }
            let Some(path) = self.string() else { break };
            let op = Op::from_number(kind);
            parts.push((op, path));
            if self.skip_part(op).is_none() {
                break;
            }
        }
        parts
    }

    fn skip_part(&mut self, op: Op) -> Option<()> {
        match op {
            Op::Create | Op::Create2 | Op::CreateContainer | Op::CreateTtl => {
                self.bytes()?;
                for _ in 0..self.int()? {
                    self.int()?;
                    self.bytes()?;
                    self.bytes()?;
                }
                self.int()?;
                if op == Op::CreateTtl {
                    self.take(8)?;
                }
            }
            Op::Delete | Op::Check => {
                self.int()?;
            }
            Op::SetData => {
                self.bytes()?;
                self.int()?;
            }
            // Reads in a batch have a watch flag.
            Op::GetData | Op::GetChildren | Op::Exists => {
                self.take(1)?;
            }
            _ => return None,
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(parts: &[&[u8]]) -> Vec<u8> {
        let body = parts.concat();
        [&(body.len() as u32).to_be_bytes()[..], &body].concat()
    }

    fn int(n: i32) -> Vec<u8> {
        n.to_be_bytes().to_vec()
    }

    fn text(s: &str) -> Vec<u8> {
        [int(s.len() as i32), s.as_bytes().to_vec()].concat()
    }

    #[test]
    fn requests_are_parsed_for_any_chunk_size() {
        let mut sent = frame(&[&[0; 44]]);
        sent.extend(frame(&[&int(1), &int(4), &text("/a"), &[0]]));
        sent.extend(frame(&[&int(-2), &int(11)]));
        sent.extend(frame(&[
            &int(2),
            &int(14),
            &[&int(13)[..], &[0], &int(-1), &text("/x"), &int(3)].concat(),
            &[&int(2)[..], &[0], &int(-1), &text("/y"), &int(3)].concat(),
            &[&int(1)[..], &[0], &int(-1), &text("/z"), &text("data"), &int(1)].concat(),
            &[&int(31)[..], &text("world"), &text("anyone"), &int(0)].concat(),
            &[&int(-1)[..], &[1], &int(-1)].concat(),
        ]));
        for step in [1, 7, sent.len()] {
            let record = RequestLog::default();
            let mut parser = RequestParser::new(record.clone());
            sent.chunks(step).for_each(|c| parser.client_sent(c));
            let seen: Vec<_> = record.requests().into_iter().map(|r| (r.op, r.weight, r.paths.join(","))).collect();
            assert_eq!(
                seen,
                [
                    (Op::Connect, 1, String::new()),
                    (Op::GetData, 1, "/a".into()),
                    (Op::Ping, 1, String::new()),
                    (Op::Multi, 3, "/x,/y,/z".into()),
                ]
            );
            assert_eq!((record.operations(), record.writes().len()), (4, 1));
        }
    }

    #[test]
    fn four_letter_commands_are_not_recorded() {
        let record = RequestLog::default();
        let mut parser = RequestParser::new(record.clone());
        for byte in b"mntr" {
            parser.client_sent(&[*byte]);
        }
        assert!(record.requests().is_empty());
    }

    #[test]
    fn peak_uses_a_sliding_window() {
        let record = RequestLog::default();
        for (ms, weight) in [(0, 1), (900, 8), (1100, 2), (1899, 1), (1900, 5)] {
            record.lock().push(Request { at: Duration::from_millis(ms), op: Op::GetData, weight, paths: vec![] });
        }
        assert_eq!(record.peak(Duration::from_secs(1)), 11);
        assert_eq!(record.series(Duration::from_millis(100)).len(), 20);
    }
}
