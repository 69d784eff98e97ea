//! A broker's binary port that completes each handshake, and closes the connection at the next command.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use bytes::BytesMut;
use trimtab_targets::pulsar::wire::{CommandConnected, encode};

/// Starts one, and returns `config` with its address as `pulsar.service`.
pub(crate) fn with_binary_port(config: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let section = format!("[pulsar]\nservice = [\"pulsar://{}\"]", listener.local_addr().unwrap());
    std::thread::spawn(move || listener.incoming().flatten().for_each(|stream| drop(shake_hands(stream))));
    config.replacen("[pulsar]", &section, 1)
}

fn shake_hands(mut stream: TcpStream) -> std::io::Result<()> {
    let (mut length, mut reply) = ([0; 4], BytesMut::new());
    stream.read_exact(&mut length)?;
    stream.read_exact(&mut vec![0; u32::from_be_bytes(length) as usize])?;
    encode(&CommandConnected::default().into(), &mut reply).unwrap();
    stream.write_all(&reply)?;
    stream.read_exact(&mut length)
}
