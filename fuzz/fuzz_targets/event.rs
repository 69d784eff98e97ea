//! Decodes arbitrary bytes as an event. Decoding never panics, and an event with a valid body survives a round trip.
#![no_main]

use libfuzzer_sys::fuzz_target;
use trimtab_events::Event;

fuzz_target!(|data: &[u8]| {
    let Ok(event) = Event::from_bytes(data) else { return };
    let (body, written) = (event.body(), event.to_bytes());
    // Encoding normalises escapes, which can make the event too long to write.
    let (Ok(body), Ok(bytes)) = (body, written) else { return };
    let decoded = Event::from_bytes(&bytes).expect("an encoded event can be decoded");
    assert_eq!(decoded.body(), Ok(body));
    assert_eq!(decoded.signed_bytes(), event.signed_bytes());
});
