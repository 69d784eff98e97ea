//! A proxy for protocols whose frames have a 4-byte length prefix (Hedwig, ZooKeeper). A hook sees each frame before it
//! is forwarded and decides what happens to it. The hook may block, and may act on either side meanwhile.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use anyhow::{Context, Result};

/// A frame in transit.
#[derive(Debug, Clone, Copy)]
pub struct Frame<'a> {
    /// The connection's index, from 0.
    pub connection: u64,
    /// Whether the client sent the frame.
    pub from_client: bool,
    /// The frame's index within its connection and direction, from 0.
    pub number: u64,
    /// The content, without the length prefix.
    pub body: &'a [u8],
}

/// What the proxy does with a frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FrameAction {
    /// Forward it.
    Pass,
    /// Discard it.
    Drop,
    /// Forward these bytes instead. No length prefix is added.
    Replace(Vec<u8>),
    /// Discard it and close the connection.
    Close,
    /// Forward it, then close the connection.
    PassAndClose,
}

type Hook = Arc<dyn Fn(Frame<'_>) -> FrameAction + Send + Sync>;

/// The running proxy. Frames that arrive together are forwarded together.
#[derive(Debug)]
pub struct FrameProxy {
    address: String,
    closing: Arc<AtomicBool>,
}

impl FrameProxy {
    /// Listens on a free loopback port and forwards to `target` (`host:port`).
    pub fn start(target: &str, hook: impl Fn(Frame<'_>) -> FrameAction + Send + Sync + 'static) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").context("opening the proxy's port")?;
        let address = listener.local_addr()?.to_string();
        let closing = Arc::new(AtomicBool::new(false));
        let (target, hook, should_close) = (target.to_owned(), Arc::new(hook) as Hook, closing.clone());
        std::thread::spawn(move || {
            let connections = AtomicU64::new(0);
            for client in listener.incoming().map_while(std::result::Result::ok) {
                if should_close.load(Ordering::Relaxed) {
                    return;
                }
                // If the target is down, the client's connection is closed immediately.
                let Ok(server) = TcpStream::connect(&target) else { continue };
                serve(connections.fetch_add(1, Ordering::Relaxed), &client, &server, &hook).ok();
            }
        });
        Ok(Self { address, closing })
    }

    /// The proxy's own `host:port`.
    pub fn address(&self) -> &str {
        &self.address
    }
}

impl Drop for FrameProxy {
    fn drop(&mut self) {
        self.closing.store(true, Ordering::Relaxed);
        // Wake the accepting thread.
        TcpStream::connect(&self.address).ok();
    }
}

fn serve(connection: u64, client: &TcpStream, server: &TcpStream, hook: &Hook) -> Result<()> {
    for (from, to, from_client) in [(client, server, true), (server, client, false)] {
        from.set_nodelay(true)?;
        let (from, to, hook) = (from.try_clone()?, to.try_clone()?, hook.clone());
        std::thread::spawn(move || pump(connection, from, to, from_client, &hook));
    }
    Ok(())
}

fn pump(connection: u64, mut from: TcpStream, mut to: TcpStream, from_client: bool, hook: &Hook) {
    let (mut buffer, mut received, mut number) = (vec![0_u8; 64 * 1024], Vec::new(), 0);
    'all: while let Ok(n @ 1..) = from.read(&mut buffer) {
        received.extend_from_slice(&buffer[..n]);
        let (mut out, mut should_close) = (Vec::new(), false);
        while !should_close && let Some(length) = received.first_chunk::<4>() {
            let frame_len = u32::from_be_bytes(*length) as usize + 4;
            if received.len() < frame_len {
                break;
            }
            let frame: Vec<u8> = received.drain(..frame_len).collect();
            let action = hook(Frame { connection, from_client, number, body: &frame[4..] });
            number += 1;
            should_close = matches!(action, FrameAction::Close | FrameAction::PassAndClose);
            match action {
                FrameAction::Pass | FrameAction::PassAndClose => out.extend_from_slice(&frame),
                FrameAction::Replace(bytes) => out.extend_from_slice(&bytes),
                FrameAction::Drop | FrameAction::Close => {}
            }
        }
        if to.write_all(&out).is_err() || should_close {
            break 'all;
        }
    }
    from.shutdown(Shutdown::Both).ok();
    to.shutdown(Shutdown::Both).ok();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hook_can_drop_replace_and_close() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let target = listener.local_addr().unwrap().to_string();
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                std::io::copy(&mut stream.try_clone().unwrap(), &mut &stream).ok();
            }
        });
        let proxy = FrameProxy::start(&target, |frame| match (frame.from_client, frame.body) {
            (true, b"lost") => FrameAction::Drop,
            (true, b"end") => FrameAction::PassAndClose,
            (false, b"a") => FrameAction::Replace(b"\0\0\0\x01b".to_vec()),
            _ => FrameAction::Pass,
        })
        .unwrap();
        let mut stream = TcpStream::connect(proxy.address()).unwrap();
        stream.write_all(b"\0\0\0\x04lost\0\0\0\x01a\0\0\0").unwrap();
        let mut answer = [0; 5];
        stream.read_exact(&mut answer).unwrap();
        assert_eq!(&answer, b"\0\0\0\x01b");
        stream.write_all(b"\x03end").unwrap();
        let mut rest = Vec::new();
        stream.read_to_end(&mut rest).unwrap();
        assert!(rest.is_empty() || rest == b"\0\0\0\x03end");
    }
}
