//! A read-only ZooKeeper server over a tree in memory. A real one would take more CPU time than trimtab.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result};
use bytes::{Buf, BufMut, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

// The operation and error codes of ZooKeeper's client protocol.
const EXISTS: i32 = 3;
const GET_DATA: i32 = 4;
const GET_CHILDREN: i32 = 8;
const SYNC: i32 = 9;
const PING: i32 = 11;
const GET_CHILDREN_WITH_STAT: i32 = 12;
const CLOSE_SESSION: i32 = -11;
const UNIMPLEMENTED: i32 = -6;
const NO_NODE: i32 = -101;

#[derive(Default)]
struct Node {
    value: Vec<u8>,
    children: BTreeSet<String>,
    created_zxid: i64,
    modified_zxid: i64,
    children_zxid: i64,
    created_ms: i64,
    modified_ms: i64,
    version: i32,
}

impl Node {
    fn put_stat(&self, out: &mut Vec<u8>) {
        for field in [self.created_zxid, self.modified_zxid, self.created_ms, self.modified_ms] {
            out.put_i64(field);
        }
        let (children, acl_version, ephemeral_owner) = (self.children.len() as i32, 0, 0);
        for field in [self.version, children, acl_version] {
            out.put_i32(field);
        }
        out.put_i64(ephemeral_owner);
        out.put_i32(self.value.len() as i32);
        out.put_i32(children);
        out.put_i64(self.children_zxid);
    }
}

/// The nodes by path.
#[derive(Default)]
pub(super) struct Tree {
    nodes: HashMap<String, Node>,
    zxid: i64,
    /// The number of requests that have been answered.
    pub(super) requests: u64,
}

impl Tree {
    pub(super) fn get(&self, path: &str) -> Option<&[u8]> {
        self.nodes.get(path).map(|node| node.value.as_slice())
    }

    /// Writes a node, and creates its missing parents.
    pub(super) fn set(&mut self, path: &str, value: Vec<u8>, now_ms: i64) {
        self.zxid += 1;
        let zxid = self.zxid;
        if !self.nodes.contains_key(path) {
            if let Some((parent, name)) = path.rsplit_once('/').filter(|_| path != "/") {
                let parent = if parent.is_empty() { "/" } else { parent };
                if !self.nodes.contains_key(parent) {
                    self.set(parent, Vec::new(), now_ms);
                }
                let parent = self.nodes.entry(parent.to_owned()).or_default();
                parent.children.insert(name.to_owned());
                parent.children_zxid = zxid;
            }
            let node =
                Node { created_zxid: zxid, children_zxid: zxid, created_ms: now_ms, version: -1, ..Node::default() };
            self.nodes.insert(path.to_owned(), node);
        }
        let node = self.nodes.entry(path.to_owned()).or_default();
        (node.value, node.modified_zxid, node.modified_ms) = (value, zxid, now_ms);
        node.version += 1;
    }

    fn answer(&mut self, mut request: &[u8]) -> Result<Vec<u8>> {
        self.requests += 1;
        let (xid, operation) = (request.try_get_i32()?, request.try_get_i32()?);
        let mut reply = Vec::with_capacity(512);
        reply.put_i32(xid);
        reply.put_i64(self.zxid);
        if matches!(operation, PING | CLOSE_SESSION) {
            reply.put_i32(0);
            return Ok(reply);
        }
        if !matches!(operation, EXISTS | GET_DATA | GET_CHILDREN | GET_CHILDREN_WITH_STAT | SYNC) {
            reply.put_i32(UNIMPLEMENTED);
            return Ok(reply);
        }
        let length = usize::try_from(request.try_get_i32()?)?;
        let path = str::from_utf8(request.get(..length).context("the request ends within its path")?)?;
        if operation == SYNC {
            reply.put_i32(0);
            put_buffer(&mut reply, path.as_bytes());
            return Ok(reply);
        }
        let Some(node) = self.nodes.get(path) else {
            reply.put_i32(NO_NODE);
            return Ok(reply);
        };
        reply.put_i32(0);
        if operation == GET_DATA {
            put_buffer(&mut reply, &node.value);
        } else if operation != EXISTS {
            reply.put_i32(node.children.len() as i32);
            node.children.iter().for_each(|name| put_buffer(&mut reply, name.as_bytes()));
        }
        if operation != GET_CHILDREN {
            node.put_stat(&mut reply);
        }
        Ok(reply)
    }
}

/// The tree that the server and the mock broker share.
#[derive(Clone, Default)]
pub(super) struct SharedTree(Arc<Mutex<Tree>>);

impl SharedTree {
    pub(super) fn lock(&self) -> MutexGuard<'_, Tree> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn put_buffer(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_i32(bytes.len() as i32);
    out.put_slice(bytes);
}

/// Accepts any session with the timeout that it asks for.
fn accept_session(mut request: &[u8], session: i64) -> Result<Vec<u8>> {
    let (version, _last_zxid, timeout_ms) = (request.try_get_i32()?, request.try_get_i64()?, request.try_get_i32()?);
    let (mut reply, password, read_only) = (Vec::new(), [0; 16], 0);
    reply.put_i32(version);
    reply.put_i32(timeout_ms);
    reply.put_i64(session);
    put_buffer(&mut reply, &password);
    reply.put_u8(read_only);
    Ok(reply)
}

/// Removes the first request from `input`, if it is complete.
fn take_frame(input: &mut BytesMut) -> Option<BytesMut> {
    let length = u32::from_be_bytes(*input.first_chunk()?) as usize;
    (input.len() >= 4 + length).then(|| input.split_to(4 + length).split_off(4))
}

async fn serve_session(mut socket: TcpStream, tree: SharedTree, session: i64) -> Result<()> {
    socket.set_nodelay(true)?;
    let (mut input, mut output, mut is_open) = (BytesMut::new(), Vec::new(), false);
    loop {
        input.reserve(16 * 1024);
        if socket.read_buf(&mut input).await? == 0 {
            return Ok(());
        }
        while let Some(request) = take_frame(&mut input) {
            let reply = if is_open { tree.lock().answer(&request)? } else { accept_session(&request, session)? };
            is_open = true;
            put_buffer(&mut output, &reply);
        }
        socket.write_all(&output).await?;
        output.clear();
    }
}

/// Serves clients until the runtime is dropped.
pub(super) async fn serve(listener: TcpListener, tree: SharedTree) {
    let mut session = 0;
    while let Ok((socket, _)) = listener.accept().await {
        session += 1;
        tokio::spawn(serve_session(socket, tree.clone(), session));
    }
}
