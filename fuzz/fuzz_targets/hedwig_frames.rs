//! Decodes arbitrary bytes as frames from a Hedwig hub, in arbitrary chunks. Decoding never panics, buffers at most one
//! frame, and does not depend on the chunking.
#![no_main]

use bytes::{Bytes, BytesMut};
use libfuzzer_sys::fuzz_target;
use trimtab_targets::hedwig::wire::{FrameError, Incoming, incoming, take_frame};

const LIMIT: usize = 64 * 1024;

/// Returns the messages before the first framing error, and that error.
fn read_frames(chunks: &mut dyn Iterator<Item = &[u8]>) -> (Vec<Result<Incoming, FrameError>>, Option<FrameError>) {
    let (mut received, mut messages) = (BytesMut::new(), Vec::new());
    for chunk in chunks {
        received.extend_from_slice(chunk);
        loop {
            match take_frame(&mut received, LIMIT) {
                Ok(Some(frame)) => messages.push(incoming(&frame)),
                Ok(None) => break,
                Err(e) => return (messages, Some(e)),
            }
        }
        assert!(received.len() < LIMIT + 4 && received.capacity() <= 4 * (LIMIT + 4) + 2 * chunk.len());
    }
    (messages, None)
}

fuzz_target!(|data: &[u8]| {
    let Some((&size, rest)) = data.split_first() else { return };
    let whole = read_frames(&mut [rest].into_iter());
    let chunks = read_frames(&mut rest.chunks(usize::from(size).max(1)));
    assert_eq!(whole, chunks);
    // Also decode the input as a frame's payload, so that it does not need a valid length prefix.
    let _ = incoming(&Bytes::copy_from_slice(rest));
});
