//! A TCP proxy that can cut, stall and observe the connections to one target.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result};

/// What the proxy does with incoming bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    Pass,
    Stall,
    Cut,
    Closing,
}

/// Observes the bytes that a client sends on one connection, in order. It must not block.
pub trait Tap: Send {
    /// Receives the next bytes from the client.
    fn client_sent(&mut self, bytes: &[u8]);

    /// Whether to forward the latest bytes. After the first `false`, nothing more from the client is forwarded, and it
    /// waits for a response that never comes.
    fn passes(&self) -> bool {
        true
    }

    /// Bytes to send to the target after the client has disconnected.
    fn last_words(&mut self) -> Option<Vec<u8>> {
        None
    }
}

impl<F: FnMut(&[u8]) + Send> Tap for F {
    fn client_sent(&mut self, bytes: &[u8]) {
        self(bytes);
    }
}

#[derive(Debug)]
struct State {
    mode: Mode,
    /// Both ends of each live connection, by number.
    open: Vec<(u64, TcpStream, TcpStream)>,
    accepted: u64,
}

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set(&self, mode: Mode) {
        self.lock().mode = mode;
        self.changed.notify_all();
    }

    fn close_all(&self) {
        for (_, a, b) in self.lock().open.drain(..) {
            a.shutdown(Shutdown::Both).ok();
            b.shutdown(Shutdown::Both).ok();
        }
    }

    /// Waits while the proxy is stalled. Returns false if the connection must close.
    fn may_pass(&self) -> bool {
        let state =
            self.changed.wait_while(self.lock(), |s| s.mode == Mode::Stall).unwrap_or_else(PoisonError::into_inner);
        state.mode == Mode::Pass
    }
}

/// The running proxy. Dropping it closes all connections.
#[derive(Debug)]
pub struct Proxy {
    address: String,
    shared: Arc<Shared>,
}

impl Proxy {
    /// Listens on a free loopback port and forwards to `target` (`host:port`). `tap` is called once per connection.
    pub fn start<T: Tap + 'static>(target: &str, tap: impl Fn() -> T + Send + 'static) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").context("opening the proxy's port")?;
        let address = listener.local_addr()?.to_string();
        let shared = Arc::new(Shared {
            state: Mutex::new(State { mode: Mode::Pass, open: Vec::new(), accepted: 0 }),
            changed: Condvar::new(),
        });
        let (target, for_thread) = (target.to_owned(), Arc::clone(&shared));
        std::thread::spawn(move || accept(&listener, &target, &for_thread, tap));
        Ok(Self { address, shared })
    }

    /// The proxy's own `host:port`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Closes all connections. Until [`Proxy::resume`], new ones are accepted and closed immediately.
    pub fn cut(&self) {
        self.shared.set(Mode::Cut);
        self.shared.close_all();
    }

    /// Closes the current connections and keeps accepting new ones.
    pub fn drop_connections(&self) {
        self.shared.close_all();
    }

    /// Stops forwarding in both directions without closing anything, so that each peer appears to hang. New connections
    /// are accepted and get no response. [`Proxy::resume`] forwards the pending bytes.
    pub fn stall(&self) {
        self.shared.set(Mode::Stall);
    }

    /// Resumes forwarding.
    pub fn resume(&self) {
        self.shared.set(Mode::Pass);
    }

    /// How many connections were accepted so far.
    pub fn accepted(&self) -> u64 {
        self.shared.lock().accepted
    }

    /// How many connections are open now.
    pub fn open(&self) -> usize {
        self.shared.lock().open.len()
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.set(Mode::Closing);
        self.shared.close_all();
        // Wake the accepting thread.
        TcpStream::connect(&self.address).ok();
    }
}

fn accept<T: Tap + 'static>(listener: &TcpListener, target: &str, shared: &Arc<Shared>, tap: impl Fn() -> T) {
    while let Ok((client, _)) = listener.accept() {
        let number = {
            let mut state = shared.lock();
            match state.mode {
                Mode::Closing => return,
                Mode::Cut => continue,
                Mode::Pass | Mode::Stall => {}
            }
            state.accepted += 1;
            state.accepted
        };
        // If the target is down, the client's connection is closed immediately.
        let Ok(server) = TcpStream::connect(target) else {
            continue;
        };
        if let Err(e) = serve(number, client, server, shared, tap()) {
            eprintln!("proxy to {target}: {e:#}");
        }
    }
}

fn serve(
    number: u64,
    client: TcpStream,
    server: TcpStream,
    shared: &Arc<Shared>,
    tap: impl Tap + 'static,
) -> Result<()> {
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    // A pump must not block for ever on a target that has stopped reading.
    server.set_write_timeout(Some(Duration::from_secs(30)))?;
    {
        let mut state = shared.lock();
        state.open.push((number, client.try_clone()?, server.try_clone()?));
        // `cut` may have been called since the connection was accepted.
        if matches!(state.mode, Mode::Cut | Mode::Closing) {
            client.shutdown(Shutdown::Both).ok();
            server.shutdown(Shutdown::Both).ok();
        }
    }
    let (back_from, back_to) = (server.try_clone()?, client.try_clone()?);
    let upstream = Arc::clone(shared);
    let downstream = Arc::clone(shared);
    std::thread::spawn(move || pump(number, client, server, &upstream, tap));
    std::thread::spawn(move || pump(number, back_from, back_to, &downstream, |_: &[u8]| {}));
    Ok(())
}

fn pump(number: u64, mut from: TcpStream, mut to: TcpStream, shared: &Shared, mut tap: impl Tap) {
    let mut buffer = vec![0_u8; 64 * 1024];
    let mut passes = true;
    while let Ok(n @ 1..) = from.read(&mut buffer) {
        let bytes = &buffer[..n];
        if !shared.may_pass() {
            break;
        }
        // Record before forwarding, so that a test that has seen a response also finds its request.
        if passes {
            tap.client_sent(bytes);
            passes = tap.passes();
        }
        if passes && to.write_all(bytes).is_err() {
            break;
        }
    }
    if let Some(bytes) = tap.last_words()
        && to.write_all(&bytes).is_ok()
    {
        // Wait until the target has processed them and closes the connection.
        to.shutdown(Shutdown::Write).ok();
        std::io::copy(&mut to, &mut std::io::sink()).ok();
    }
    from.shutdown(Shutdown::Both).ok();
    to.shutdown(Shutdown::Both).ok();
    shared.lock().open.retain(|(n, _, _)| *n != number);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts an echo server and returns its address.
    fn echo() -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                std::thread::spawn(move || {
                    let (mut from, mut to) = (stream.try_clone().unwrap(), stream);
                    std::io::copy(&mut from, &mut to).ok();
                });
            }
        });
        address
    }

    fn client(proxy: &Proxy) -> TcpStream {
        let stream = TcpStream::connect(proxy.address()).unwrap();
        stream.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
        stream
    }

    fn round_trip(stream: &mut TcpStream) -> std::io::Result<u8> {
        let mut answer = [0];
        stream.write_all(b"x")?;
        stream.read_exact(&mut answer)?;
        Ok(answer[0])
    }

    #[test]
    fn stall_delays_responses_and_cut_drops_them() {
        let seen = Arc::new(Mutex::new(0));
        let counted = Arc::clone(&seen);
        let proxy = Proxy::start(&echo(), move || {
            let counted = Arc::clone(&counted);
            move |bytes: &[u8]| *counted.lock().unwrap() += bytes.len()
        })
        .unwrap();
        let mut old = client(&proxy);
        assert_eq!(round_trip(&mut old).unwrap(), b'x');

        proxy.stall();
        assert!(round_trip(&mut old).is_err(), "no answer while stalled");
        let mut new = client(&proxy);
        assert!(round_trip(&mut new).is_err());
        proxy.resume();
        let mut late = [0];
        old.read_exact(&mut late).unwrap();
        new.read_exact(&mut late).unwrap();

        proxy.cut();
        assert!(round_trip(&mut old).is_err());
        assert!(round_trip(&mut client(&proxy)).is_err());
        proxy.resume();
        assert_eq!(round_trip(&mut client(&proxy)).unwrap(), b'x');
        assert_eq!(*seen.lock().unwrap(), 4);
    }
}
