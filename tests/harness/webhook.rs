//! A webhook receiver that records notifications.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result};
use serde_json::Value;

#[derive(Debug, Default)]
struct State {
    refuse: usize,
    refused: Vec<Value>,
    accepted: Vec<Value>,
    tokens: Vec<String>,
}

/// The running receiver.
#[derive(Debug)]
pub struct Webhook {
    address: String,
    state: Arc<Mutex<State>>,
}

impl Webhook {
    /// Listens on a free port. The first `refuse` requests get status 503.
    ///
    /// # Errors
    /// If no port is free.
    pub fn start(refuse: usize) -> Result<Webhook> {
        let listener = TcpListener::bind("127.0.0.1:0").context("listening for webhooks")?;
        let address = listener.local_addr()?.to_string();
        let state = Arc::new(Mutex::new(State { refuse, ..State::default() }));
        let shared = state.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(std::result::Result::ok) {
                let shared = shared.clone();
                std::thread::spawn(move || while handle_request(&stream, &shared).is_ok_and(|more| more) {});
            }
        });
        Ok(Webhook { address, state })
    }

    /// Its address.
    pub fn url(&self) -> String {
        format!("http://{}/told", self.address)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The accepted payloads, in order.
    pub fn accepted(&self) -> Vec<Value> {
        self.state().accepted.clone()
    }

    /// The refused payloads, in order.
    pub fn refused(&self) -> Vec<Value> {
        self.state().refused.clone()
    }

    /// The bearer tokens of all requests.
    pub fn tokens(&self) -> Vec<String> {
        self.state().tokens.clone()
    }
}

/// Handles one request. Returns false when the connection is closed.
fn handle_request(stream: &TcpStream, shared: &Mutex<State>) -> Result<bool> {
    let mut reader = BufReader::new(stream);
    let (mut length, mut line, mut token) = (0, String::new(), None);
    loop {
        line.clear();
        if reader.read_line(&mut line)? == 0 {
            return Ok(false);
        }
        let lower = line.to_ascii_lowercase();
        if let Some(value) = lower.strip_prefix("content-length:") {
            length = value.trim().parse()?;
        }
        if lower.starts_with("authorization: bearer ") {
            token = Some(line["authorization: bearer ".len()..].trim().to_owned());
        }
        if line == "\r\n" {
            break;
        }
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body)?;
    let payload: Value = serde_json::from_slice(&body)?;
    let status = {
        let mut state = shared.lock().unwrap_or_else(PoisonError::into_inner);
        state.tokens.extend(token);
        if state.refuse > 0 {
            state.refuse -= 1;
            state.refused.push(payload);
            "503 Service Unavailable"
        } else {
            state.accepted.push(payload);
            "200 OK"
        }
    };
    let mut stream = stream;
    stream.write_all(format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n").as_bytes())?;
    Ok(true)
}
