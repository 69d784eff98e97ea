//! A ZooKeeper proxy that injects a fault into single requests: an error, a partial listing or no response.

use std::collections::HashMap;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result};

use crate::zk_proxy::{Jute, Op};

/// A request other than session housekeeping.
#[derive(Debug, Clone)]
pub struct Call {
    /// Its index across all connections, from 0.
    pub number: u64,
    /// Its operation.
    pub op: Op,
    /// Its path; empty for batches.
    pub path: String,
}

/// A fault to inject into a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ZkFault {
    /// The connection closes before the server receives the request.
    CutBefore,
    /// The server responds, and the connection closes before the client receives the response.
    CutAfter,
    /// The request is dropped and gets no response.
    Silent,
    /// The proxy responds with this error code and does not forward the request.
    Error(i32),
    /// The listing is truncated to its first names.
    Names {
        /// The number of names to keep.
        first: usize,
        /// Whether the node's stat keeps the real number of children. Otherwise it matches the truncated listing.
        true_count: bool,
    },
}

/// Chooses the fault for each request.
type ChooseFault = dyn Fn(&Call) -> Option<ZkFault> + Send + Sync;

/// The running proxy. Dropping it closes its connections.
pub struct ZkFaultProxy {
    address: String,
    shared: Arc<Shared>,
}

struct Shared {
    choose_fault: Box<ChooseFault>,
    calls: AtomicU64,
    open: Mutex<Vec<TcpStream>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl ZkFaultProxy {
    /// Starts a proxy for the ZooKeeper at `host:port`.
    pub fn start(
        target: &str,
        choose_fault: impl Fn(&Call) -> Option<ZkFault> + Send + Sync + 'static,
    ) -> Result<ZkFaultProxy> {
        let listener = TcpListener::bind("127.0.0.1:0").context("opening the proxy's port")?;
        let address = listener.local_addr()?.to_string();
        let shared =
            Arc::new(Shared { choose_fault: Box::new(choose_fault), calls: AtomicU64::new(0), open: Mutex::default() });
        let (target, weak) = (target.to_owned(), Arc::downgrade(&shared));
        std::thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                let Some(shared) = weak.upgrade() else { return };
                let Ok(server) = TcpStream::connect(&target) else { continue };
                serve(client, server, shared).ok();
            }
        });
        Ok(ZkFaultProxy { address, shared })
    }

    /// `host:port` to connect to instead of ZooKeeper's.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The number of requests so far.
    pub fn calls(&self) -> u64 {
        self.shared.calls.load(Ordering::SeqCst)
    }
}

impl Drop for ZkFaultProxy {
    fn drop(&mut self) {
        for stream in lock(&self.shared.open).drain(..) {
            stream.shutdown(Shutdown::Both).ok();
        }
    }
}

/// The faults to apply to the responses on one connection.
#[derive(Default)]
struct PendingFaults {
    by_xid: HashMap<i32, ZkFault>,
    /// The highest transaction id that the server has reported.
    zxid: i64,
}

fn serve(client: TcpStream, server: TcpStream, shared: Arc<Shared>) -> Result<()> {
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    lock(&shared.open).extend([client.try_clone()?, server.try_clone()?]);
    let pending = Arc::new(Mutex::new(PendingFaults::default()));
    // Two threads write to the client, and injected responses must not interleave with the server's.
    let to_client = Arc::new(Mutex::new(client.try_clone()?));
    let back = (server.try_clone()?, to_client.clone(), pending.clone());
    std::thread::spawn(move || {
        let (mut server, client, pending) = back;
        let _ = forward_responses(&mut server, &client, &pending);
        server.shutdown(Shutdown::Both).ok();
        lock(&client).shutdown(Shutdown::Both).ok();
    });
    std::thread::spawn(move || {
        let (mut client, mut server) = (client, server);
        let _ = forward_requests(&mut client, &mut server, &to_client, &pending, &shared);
        client.shutdown(Shutdown::Both).ok();
        server.shutdown(Shutdown::Both).ok();
    });
    Ok(())
}

fn read_frame(from: &mut TcpStream) -> std::io::Result<Vec<u8>> {
    let mut head = [0; 4];
    from.read_exact(&mut head)?;
    let mut body = vec![0; u32::from_be_bytes(head) as usize];
    from.read_exact(&mut body)?;
    Ok(body)
}

fn write_frame(to: &mut TcpStream, body: &[u8]) -> std::io::Result<()> {
    let size = u32::try_from(body.len()).map_err(std::io::Error::other)?;
    to.write_all(&[&size.to_be_bytes()[..], body].concat())
}

fn forward_requests(
    client: &mut TcpStream,
    server: &mut TcpStream,
    to_client: &Mutex<TcpStream>,
    pending: &Mutex<PendingFaults>,
    shared: &Shared,
) -> std::io::Result<()> {
    // The connect request has no xid.
    write_frame(server, &read_frame(client)?)?;
    loop {
        let body = read_frame(client)?;
        let mut reader = Jute(&body);
        let (Some(xid), Some(kind)) = (reader.int(), reader.int()) else { return Ok(()) };
        let op = Op::from_number(kind);
        if op.is_housekeeping() {
            write_frame(server, &body)?;
            continue;
        }
        let path = if matches!(op, Op::Multi | Op::MultiRead) { None } else { reader.string() };
        let number = shared.calls.fetch_add(1, Ordering::SeqCst);
        let fault = (shared.choose_fault)(&Call { number, op, path: path.unwrap_or_default() });
        match fault {
            Some(ZkFault::CutBefore) => return Ok(()),
            Some(ZkFault::Silent) => {}
            Some(ZkFault::Error(code)) => {
                let zxid = lock(pending).zxid;
                let response = [&xid.to_be_bytes()[..], &zxid.to_be_bytes(), &code.to_be_bytes()].concat();
                write_frame(&mut lock(to_client), &response)?;
            }
            Some(fault) => {
                lock(pending).by_xid.insert(xid, fault);
                write_frame(server, &body)?;
            }
            None => write_frame(server, &body)?,
        }
    }
}

fn forward_responses(
    server: &mut TcpStream,
    client: &Mutex<TcpStream>,
    pending: &Mutex<PendingFaults>,
) -> std::io::Result<()> {
    let greeting = read_frame(server)?;
    write_frame(&mut lock(client), &greeting)?;
    loop {
        let mut body = read_frame(server)?;
        let mut reader = Jute(&body);
        let (Some(xid), Some(high), Some(low)) = (reader.int(), reader.int(), reader.int()) else { return Ok(()) };
        let fault = {
            let mut pending = lock(pending);
            let zxid = i64::from(high) << 32 | i64::from(low.cast_unsigned());
            pending.zxid = pending.zxid.max(zxid);
            pending.by_xid.remove(&xid)
        };
        match fault {
            Some(ZkFault::CutAfter) => return Ok(()),
            Some(ZkFault::Names { first, true_count }) => {
                body = truncate_listing(&body, first, true_count).unwrap_or(body)
            }
            _ => {}
        }
        write_frame(&mut lock(client), &body)?;
    }
}

/// Truncates a listing to its first names. The node's stat follows the names, and its child count starts 12 bytes
/// before the end.
fn truncate_listing(body: &[u8], first: usize, true_count: bool) -> Option<Vec<u8>> {
    let (head, rest) = body.split_at_checked(16)?;
    let mut reader = Jute(rest);
    let mut names = Vec::new();
    for _ in 0..reader.int()? {
        names.push(reader.string()?);
    }
    let mut stat = reader.0.to_vec();
    names.truncate(first);
    let count = i32::try_from(names.len()).ok()?;
    if !true_count {
        let at = stat.len().checked_sub(12)?;
        stat[at..at + 4].copy_from_slice(&count.to_be_bytes());
    }
    let mut all = [head, &count.to_be_bytes()].concat();
    for name in names {
        all.extend_from_slice(&i32::try_from(name.len()).ok()?.to_be_bytes());
        all.extend_from_slice(name.as_bytes());
    }
    all.extend_from_slice(&stat);
    Some(all)
}
