use std::collections::BTreeSet;

use trimtab_events::{ScanRequest, Scope, Trace, Trigger};

use super::trusted::CACHED_ROOTS;
use super::*;

fn event() -> Event {
    let body =
        ScanRequest { id: uuid::Uuid::nil(), target: "p".into(), scope: Scope::default(), trigger: Trigger::Cli };
    Event::new("1", "/trimtab/test", "p", jiff::Timestamp::UNIX_EPOCH, Trace::default(), body).unwrap()
}

#[test]
fn only_trusted_signatures_are_accepted() {
    let signer = Signer::ephemeral();
    let trusted = Trusted::new([signer.public_key()]).unwrap();
    assert!(trusted.check(&event()).is_err());
    let mut signed = event();
    signer.sign(&mut signed).unwrap();
    assert_eq!(trusted.check(&signed), Ok(()));
    let back = Event::from_bytes(&signed.to_bytes().unwrap()).unwrap();
    assert_eq!(trusted.check(&back), Ok(()));
    for change in [
        |e: &mut Event| e.action = "x".into(),
        |e: &mut Event| e.subject = "x".into(),
        |e: &mut Event| e.id = "x".into(),
        |e: &mut Event| e.data = serde_json::value::to_raw_value(&1).unwrap().into(),
    ] {
        let mut forged = signed.clone();
        change(&mut forged);
        assert!(trusted.check(&forged).is_err());
    }
    let mut other = event();
    Signer::ephemeral().sign(&mut other).unwrap();
    assert!(trusted.check(&other).is_err());
}

/// Distinct events with one signature.
fn signed_batch(signer: &Signer, count: usize) -> Vec<Event> {
    let mut events: Vec<Event> = (0..count).map(|n| Event { id: format!("e{n}"), ..event() }).collect();
    signer.sign_all(&mut events).unwrap();
    events
}

#[test]
fn batched_events_verify_independently() {
    let signer = Signer::ephemeral();
    for count in 0..=70 {
        let trusted = Trusted::new([signer.public_key()]).unwrap();
        for event in signed_batch(&signer, count) {
            let back = Event::from_bytes(&event.to_bytes().unwrap()).unwrap();
            assert_eq!(trusted.check(&back), Ok(()), "{} of {count}", event.id);
            assert_eq!(event.proof.is_some(), count > 1);
            assert_eq!(Trusted::new([signer.public_key()]).unwrap().check(&back), Ok(()), "without the others");
        }
    }
}

#[tokio::test]
async fn concurrent_requests_share_signature_and_get_own_events() {
    let (signer, batch_signer) = (Signer::ephemeral(), BatchSigner::default());
    let trusted = Trusted::new([signer.public_key()]).unwrap();
    let (signer, batch_signer) = (&signer, &batch_signer);
    let submit = |caller: usize, count: usize| async move {
        let events = (0..count).map(|n| Event { id: format!("{caller}-{n}"), ..event() }).collect();
        batch_signer.sign(signer, events).await.unwrap()
    };
    let back = futures::future::join_all((0..10).map(|caller| submit(caller, caller + 1))).await;
    for (caller, events) in back.iter().enumerate() {
        let ids: Vec<String> = events.iter().map(|event| event.id.clone()).collect();
        assert_eq!(ids, (0..=caller).map(|n| format!("{caller}-{n}")).collect::<Vec<_>>());
        events.iter().for_each(|event| assert_eq!(trusted.check(event), Ok(())));
    }
    let signatures = |back: &[Vec<Event>]| {
        back.iter().flatten().map(|event| event.signature.clone().unwrap()).collect::<BTreeSet<_>>()
    };
    assert_eq!(signatures(&back).len(), 1);
    // More events than one batch holds, including one oversized request.
    let back =
        futures::future::join_all((0..20).map(|caller| submit(caller, if caller == 3 { 600 } else { 100 }))).await;
    assert!(back.iter().flatten().all(|event| trusted.check(event).is_ok()));
    assert_eq!(signatures(&back).len(), 11);
    assert_eq!(submit(0, 1).await[0].proof, None);
}

#[tokio::test]
async fn cancelled_request_does_not_affect_others() {
    use futures::FutureExt;
    let (signer, batch_signer) = (Signer::ephemeral(), BatchSigner::default());
    let trusted = Trusted::new([signer.public_key()]).unwrap();
    let mut cancelled = Box::pin(batch_signer.sign(&signer, signed_batch(&signer, 2)));
    assert!(cancelled.as_mut().now_or_never().is_none());
    let mut waits = Box::pin(batch_signer.sign(&signer, signed_batch(&signer, 3)));
    assert!(waits.as_mut().now_or_never().is_none());
    drop(cancelled);
    let back = waits.await.unwrap();
    assert!(back.len() == 3 && back.iter().all(|event| trusted.check(event).is_ok()));
    assert!(batch_signer.waiting.lock().unwrap().is_empty());
}

/// Each variant of `text` with one byte replaced or removed.
fn mutations(text: &str) -> impl Iterator<Item = String> {
    (0..text.len()).flat_map(move |at| {
        let other = if text.as_bytes()[at] == b'A' { "B" } else { "A" };
        [[&text[..at], other, &text[at + 1..]].concat(), [&text[..at], &text[at + 1..]].concat()]
    })
}

/// A verifier that has cached the genuine root must reject the forgery too.
fn assert_rejected(trusted: &Trusted, signer: &Signer, forged: &Event, what: &str) {
    assert!(trusted.check(forged).is_err(), "{what}");
    assert!(Trusted::new([signer.public_key()]).unwrap().check(forged).is_err(), "{what}, seen first");
}

#[test]
fn modified_batched_event_is_rejected() {
    let signer = Signer::ephemeral();
    let trusted = Trusted::new([signer.public_key()]).unwrap();
    let events = signed_batch(&signer, 5);
    events.iter().for_each(|event| trusted.check(event).unwrap());
    type Attribute = fn(&mut Event) -> &mut String;
    let attributes: [(&str, Attribute); 9] = [
        ("id", |e| &mut e.id),
        ("source", |e| &mut e.source),
        ("kind", |e| e.kind.to_mut()),
        ("subject", |e| &mut e.subject),
        ("target", |e| &mut e.target),
        ("action", |e| &mut e.action),
        ("key", |e| &mut e.key),
        ("signature", |e| e.signature.as_mut().unwrap()),
        ("proof", |e| e.proof.as_mut().unwrap()),
    ];
    for event in &events {
        for (name, of) in attributes {
            for text in mutations(of(&mut event.clone())) {
                // The unused bits of the last base64 digit must be zero. Otherwise two texts would decode to the
                // same bytes.
                let mut forged = event.clone();
                *of(&mut forged) = text;
                assert_rejected(&trusted, &signer, &forged, name);
            }
        }
        for text in mutations(event.data.get()) {
            let Ok(data) = serde_json::value::RawValue::from_string(text) else { continue };
            let forged = Event { data: data.into(), ..event.clone() };
            assert_rejected(&trusted, &signer, &forged, "data");
        }
        let shifted = Event { id: format!("{}/", event.id), source: event.source[1..].to_owned(), ..event.clone() };
        assert_rejected(&trusted, &signer, &shifted, "a byte moved from one attribute to the next");
    }
}

#[test]
fn proof_or_root_of_another_event_is_rejected() {
    let signer = Signer::ephemeral();
    let trusted = Trusted::new([signer.public_key()]).unwrap();
    let events = signed_batch(&signer, 7);
    let others = signed_batch(&signer, 8);
    events.iter().chain(&others).for_each(|event| trusted.check(event).unwrap());
    for event in &events {
        for other in events.iter().chain(&others).filter(|other| other.id != event.id) {
            let swapped = Event { proof: other.proof.clone(), ..event.clone() };
            assert_rejected(&trusted, &signer, &swapped, "the proof of another");
            let root = Event { signature: other.signature.clone(), proof: other.proof.clone(), ..event.clone() };
            assert_rejected(&trusted, &signer, &root, "proof and root of another");
        }
        let proof = BASE64.decode(event.proof.as_ref().unwrap()).unwrap();
        let with = |proof: &[u8]| Event { proof: Some(BASE64.encode(proof)), ..event.clone() };
        for steps in (0..proof.len()).step_by(33) {
            assert_rejected(&trusted, &signer, &with(&proof[..steps]), "a proof cut short");
            assert_rejected(&trusted, &signer, &with(&proof[steps + 33..]), "a proof without its beginning");
        }
        assert_rejected(&trusted, &signer, &with(&proof.repeat(8)), "a long proof");
        assert_rejected(&trusted, &signer, &Event { proof: None, ..event.clone() }, "no proof");
    }
    let mut alone = event();
    signer.sign(&mut alone).unwrap();
    alone.proof = Some(String::new());
    assert_rejected(&trusted, &signer, &alone, "a signature over the event itself with an empty proof");
}

#[test]
fn inner_node_is_not_accepted_as_leaf() {
    // The input of an inner node's hash must not be accepted as the signed bytes of an event, or vice versa.
    let leaf = |bytes: &[u8]| merkle::leaf(|to| to(bytes));
    let leaves: Vec<merkle::Hash> = (0..4_u8).map(|n| leaf(&[n])).collect();
    let (root, proofs) = merkle::build(leaves.clone()).unwrap();
    let pair = [leaves[0], leaves[1]].concat();
    assert_ne!(merkle::root_from_proof(leaf(&pair), &proofs[0][33..]), Some(root));
    assert_ne!(merkle::root_from_proof(leaf(&[&[1], &*pair].concat()), &proofs[0][33..]), Some(root));
    for (leaf, proof) in leaves.iter().zip(&proofs) {
        assert_eq!(merkle::root_from_proof(*leaf, proof), Some(root));
    }
}

#[test]
fn only_verified_roots_are_cached() {
    let (signer, stranger) = (Signer::ephemeral(), Signer::ephemeral());
    let trusted = Trusted::new([signer.public_key()]).unwrap();
    for mut event in signed_batch(&stranger, 3) {
        assert!(trusted.check(&event).is_err());
        event.signer = Some(signer.public_key());
        assert!(trusted.check(&event).is_err());
    }
    assert!(trusted.roots.lock().unwrap().is_empty());
    // Each batch size gives a different root.
    for count in 2..CACHED_ROOTS + 5 {
        signed_batch(&signer, count).iter().take(2).for_each(|event| trusted.check(event).unwrap());
    }
    assert_eq!(trusted.roots.lock().unwrap().len(), CACHED_ROOTS);
    // A cached root and signature are not valid for another trusted signer.
    let both = Trusted::new([signer.public_key(), stranger.public_key()]).unwrap();
    for event in signed_batch(&signer, 2) {
        both.check(&event).unwrap();
        assert!(both.check(&Event { signer: Some(stranger.public_key()), ..event }).is_err());
    }
}
