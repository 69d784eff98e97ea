//! Tests the client against a scripted hub, with responses that a real hub rarely sends.

use std::sync::{Arc, Mutex};

use prost::Message;
use tokio::net::TcpListener;

use super::*;
use crate::hedwig::proto::{
    MessageSeqId, PubSubMessage, PubSubRequest, PubSubResponse, ResponseBody, SubscriptionEvent,
};
use crate::hedwig::wire::op;

/// The timeout of steps that must succeed. Only a failing test waits for all of it.
const LIMIT: Duration = Duration::from_secs(60);

enum Step {
    Send(Vec<u8>),
    Wait(Duration),
    Close,
}

/// The requests that arrived, grouped by socket read.
type Reads = Arc<Mutex<Vec<Vec<PubSubRequest>>>>;

struct ScriptedHub {
    address: HubAddress,
    reads: Reads,
}

impl ScriptedHub {
    fn types(&self) -> Vec<i32> {
        self.reads.lock().unwrap().iter().flatten().map(|request| request.r#type.unwrap()).collect()
    }
}

/// Starts a hub that runs the script for each request.
async fn start_hub(script: impl Fn(&PubSubRequest) -> Vec<Step> + Send + Sync + 'static) -> ScriptedHub {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let reads = Reads::default();
    let (script, log) = (Arc::new(script), reads.clone());
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let (script, log) = (script.clone(), log.clone());
            tokio::spawn(async move {
                let mut received = BytesMut::new();
                while stream.read_buf(&mut received).await.is_ok_and(|n| n > 0) {
                    let mut requests = Vec::new();
                    while let Some(frame) = wire::take_frame(&mut received, MAX_FRAME).unwrap() {
                        requests.push(PubSubRequest::decode(frame).unwrap());
                    }
                    log.lock().unwrap().push(requests.clone());
                    for what in requests.iter().flat_map(|request| script(request)) {
                        match what {
                            Step::Send(bytes) => stream.write_all(&bytes).await.unwrap(),
                            Step::Wait(time) => tokio::time::sleep(time).await,
                            Step::Close => return,
                        }
                    }
                }
            });
        }
    });
    ScriptedHub { address: HubAddress { host: "127.0.0.1".to_owned(), port, tls_port: None }, reads }
}

fn framed(response: PubSubResponse) -> Step {
    let body = PubSubResponse { protocol_version: response.protocol_version.or(Some(1)), ..response }.encode_to_vec();
    let mut out = u32::try_from(body.len()).unwrap().to_be_bytes().to_vec();
    out.extend_from_slice(&body);
    Step::Send(out)
}

fn answer(request: &PubSubRequest, status: i32, message: &str) -> Step {
    framed(PubSubResponse {
        status_code: Some(status),
        txn_id: request.txn_id,
        status_msg: (!message.is_empty() || status == 501).then(|| message.to_owned()),
        ..PubSubResponse::default()
    })
}

fn unsolicited() -> PubSubResponse {
    PubSubResponse { status_code: Some(0), txn_id: Some(0), ..PubSubResponse::default() }
}

fn delivery(id: u64) -> Step {
    let msg_id = Some(MessageSeqId { local: Some(id), remote: vec![] });
    framed(PubSubResponse { message: Some(PubSubMessage { msg_id, ..PubSubMessage::default() }), ..unsolicited() })
}

fn event(number: i32) -> Step {
    let event = Some(SubscriptionEvent { event: Some(number) });
    framed(PubSubResponse { response_body: Some(ResponseBody { event, ..ResponseBody::default() }), ..unsolicited() })
}

fn hubs() -> HubClient {
    let options = HubOptions { attach_timeout: LIMIT, hold: LIMIT, ..HubOptions::default() };
    HubClient::new(options).unwrap()
}

/// Advances the clock past the time limit of every attachment.
async fn expire_attachments() {
    tokio::time::pause();
    tokio::time::advance(LIMIT).await;
    tokio::time::resume();
}

fn to(id: u8) -> MessageId {
    MessageId::decode(vec![0x08, id].into()).unwrap()
}

async fn attach_error(hub: &ScriptedHub) -> AttachError {
    hubs().attach(&hub.address, "t", "s").await.unwrap_err()
}

/// Attaches, and waits for the first message.
async fn attach_and_receive(hub: &ScriptedHub) -> Attached {
    let attached = hubs().attach(&hub.address, "t", "s").await.unwrap();
    match attached.first(LIMIT).await {
        FirstDelivery::Delivered(attached, 1) => attached,
        other => panic!("{other:?}"),
    }
}

/// Starts a hub that accepts SUBSCRIBE and delivers two messages, then runs `then` for each other request.
async fn start_attaching_hub(then: impl Fn(&PubSubRequest) -> Vec<Step> + Send + Sync + 'static) -> ScriptedHub {
    start_hub(move |request| match request.r#type {
        Some(op::SUBSCRIBE) => vec![answer(request, 0, ""), delivery(1), delivery(2)],
        _ => then(request),
    })
    .await
}

#[tokio::test]
async fn consume_and_close_are_sent_in_one_write() {
    let hub = start_attaching_hub(|request| match request.r#type {
        Some(op::CLOSE_SUBSCRIPTION) => vec![delivery(3), answer(request, 0, ""), delivery(4)],
        _ => vec![],
    })
    .await;
    let attached = attach_and_receive(&hub).await;
    assert_eq!(attached.consume_and_close(&to(60)).await, ConsumeResult::Closed);
    let reads = hub.reads.lock().unwrap().clone();
    assert_eq!(reads.len(), 2, "{reads:?}");
    assert_eq!(reads[1].iter().map(|request| request.r#type.unwrap()).collect::<Vec<_>>(), [2, 6]);
}

#[tokio::test]
async fn nothing_is_sent_after_a_refusal() {
    for (status, message, expected) in [
        (406, "busy", "online"),
        (404, "who?", "no longer exists"),
        (501, "", "restarted"),
        (501, "nonsense", "invalid redirect"),
        (502, "down", "SERVICE_DOWN"),
        (504, "", "INVALID_MESSAGE_FILTER"),
        (403, "", "CLIENT_ALREADY_SUBSCRIBED"),
        (999, "", "unknown status"),
    ] {
        let hub = start_hub(move |request| vec![answer(request, status, message)]).await;
        let error = attach_error(&hub).await;
        assert!(error.to_string().contains(expected), "{error}");
        tokio::time::sleep(Duration::from_millis(20)).await;
        assert_eq!(hub.types(), [op::SUBSCRIBE], "{error}");
    }
}

#[tokio::test]
async fn redirected_request_lists_tried_hubs_and_claims_topic() {
    let owner = start_attaching_hub(|_| vec![]).await;
    let named = format!("{}:0", owner.address);
    let other = start_hub(move |request| vec![answer(request, 501, &named)]).await;
    let attached = hubs().attach(&other.address, "t", "s").await.unwrap();
    assert_eq!(attached.hub().plain(), owner.address.plain());
    let (first, second) = (other.reads.lock().unwrap()[0][0].clone(), owner.reads.lock().unwrap()[0][0].clone());
    assert_eq!((first.should_claim, first.tried_servers.len()), (None, 0));
    assert_eq!((second.should_claim, &second.tried_servers[0][..]), (Some(true), other.address.plain().as_bytes()));
    assert_eq!(first.subscribe, second.subscribe);
    // An attachment at the owner follows no redirect.
    let error = hubs().attach_at_owner(&other.address, "t", "s").await.unwrap_err();
    assert!(matches!(&error, AttachError::Moved { to, .. } if *to == format!("{}:0", owner.address)), "{error}");
    assert_eq!(owner.reads.lock().unwrap().len(), 1);
}

#[tokio::test]
async fn redirect_loops_and_long_chains_fail() {
    // A hub that redirects to itself.
    let own = Arc::new(Mutex::new(String::new()));
    let named = own.clone();
    let hub = start_hub(move |request| vec![answer(request, 501, &named.lock().unwrap())]).await;
    *own.lock().unwrap() = hub.address.to_string();
    assert!(matches!(attach_error(&hub).await, AttachError::Redirected { tried } if tried.len() == 2));
    // Two hubs that redirect to each other.
    let there = hub.address.to_string();
    let second = start_hub(move |request| vec![answer(request, 501, &there)]).await;
    *own.lock().unwrap() = second.address.to_string();
    assert!(matches!(attach_error(&hub).await, AttachError::Redirected { tried } if tried.len() == 3));
    // A chain that exceeds the limit.
    let mut next = "127.0.0.1:1".to_owned();
    let mut chain = Vec::new();
    for _ in 0..=MAX_REDIRECTS {
        let named = next.clone();
        chain.push(start_hub(move |request| vec![answer(request, 501, &named)]).await);
        next = chain.last().unwrap().address.to_string();
    }
    let error = attach_error(chain.last().unwrap()).await;
    assert!(matches!(&error, AttachError::Redirected { tried } if tried.len() == MAX_REDIRECTS + 2), "{error}");
}

#[tokio::test]
async fn invalid_frames_are_protocol_errors() {
    for (bytes, expected) in [
        (vec![0x7f, 0xff, 0xff, 0xff], "2147483647 bytes, more than"),
        (vec![0x15, 0x03, 0x03, 0x00, 0x02, 0x02, 0x28], "TLS"),
        (b"HTTP/1.1 400 Bad Request\r\n\r\n".to_vec(), "HTTP"),
        (vec![0, 0, 0, 4, 0xff, 0xff, 0xff, 0xff], "invalid response frame"),
        (vec![0, 0, 0, 0], "no protocol version"),
        (vec![0, 0, 0, 6, 0x08, 0x02, 0x10, 0x00, 0x18, 0x01], "protocol version 2"),
        // A response to another request, and a frame that is neither a response nor a delivery.
        (vec![0, 0, 0, 6, 0x08, 0x01, 0x10, 0x00, 0x18, 0x09], "expected the response to SUBSCRIBE"),
        (vec![0, 0, 0, 6, 0x08, 0x01, 0x10, 0x00, 0x18, 0x00], "not a response, a delivery or an event"),
        // A delivery without a message ID.
        (vec![0, 0, 0, 8, 0x08, 0x01, 0x10, 0x00, 0x18, 0x00, 0x2a, 0x00], "no ID"),
    ] {
        let hub = start_hub(move |_| vec![Step::Send(bytes.clone())]).await;
        let error = attach_error(&hub).await;
        assert!(matches!(&error, AttachError::Garbled { .. }), "{error}");
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[tokio::test]
async fn unresponsive_hubs_are_unreachable() {
    let closes = start_hub(|_| vec![Step::Close]).await;
    let halfway = start_hub(|_| vec![Step::Send(vec![0, 0, 0, 6, 0x08]), Step::Close]).await;
    let silent = start_hub(|_| vec![Step::Wait(Duration::from_secs(5))]).await;
    let closed_port = HubAddress { host: "127.0.0.1".to_owned(), port: 1, tls_port: None };
    let hasty = HubOptions { attach_timeout: Duration::from_millis(500), ..HubOptions::default() };
    let hasty = HubClient::new(hasty).unwrap();
    for hub in [&closes.address, &halfway.address, &silent.address, &closed_port] {
        let error = hasty.attach(hub, "t", "s").await.unwrap_err();
        assert!(matches!(&error, AttachError::Unreachable { .. }), "{error}");
        assert_eq!(error.class(), Class::Transient);
    }
}

#[tokio::test]
async fn fragmented_response_is_reassembled() {
    let hub = start_hub(|request| match request.r#type {
        Some(op::SUBSCRIBE) => {
            let Step::Send(bytes) = answer(request, 0, "") else { unreachable!() };
            let piece = |part: &[u8]| [Step::Send(part.to_vec()), Step::Wait(Duration::from_millis(5))];
            bytes.chunks(1).flat_map(piece).chain([delivery(1)]).collect()
        }
        _ => vec![],
    })
    .await;
    attach_and_receive(&hub).await.detach().await;
}

#[tokio::test]
async fn attachment_survives_without_deliveries() {
    let hub = start_hub(|request| vec![answer(request, 0, "")]).await;
    let attached = hubs().attach(&hub.address, "t", "s").await.unwrap();
    assert!(matches!(attached.first(Duration::from_millis(20)).await, FirstDelivery::Silent(_)));
}

#[tokio::test]
async fn nothing_is_sent_after_the_attachment_ends() {
    // The attachment ends before the first delivery.
    for (then, expected) in [(1, "released the topic"), (2, "by force"), (9, "event 9")] {
        let hub = start_hub(move |request| vec![answer(request, 0, ""), event(then)]).await;
        let attached = hubs().attach(&hub.address, "t", "s").await.unwrap();
        match attached.first(LIMIT).await {
            FirstDelivery::Lost(why) => assert!(why.contains(expected), "{why}"),
            other => panic!("{other:?}"),
        }
    }
    // The attachment ends after the first delivery.
    for over in [|| vec![event(1)], || vec![event(2)], || vec![Step::Close], || vec![Step::Send(vec![0xff; 8])]] {
        let hub = start_hub(move |request| {
            let mut all = vec![answer(request, 0, ""), delivery(1)];
            all.extend((2..40).map(delivery));
            all.extend(over());
            all
        })
        .await;
        let attached = attach_and_receive(&hub).await;
        tokio::time::sleep(Duration::from_millis(20)).await;
        // On the real clock, a stall can use up `DRAIN_LIMIT` before the last frame is read.
        tokio::time::pause();
        assert!(matches!(attached.consume_and_close(&to(60)).await, ConsumeResult::Lost(_)));
        tokio::time::resume();
        tokio::time::sleep(Duration::from_millis(20)).await;
        assert_eq!(hub.types(), [op::SUBSCRIBE]);
    }
    // The attachment exceeds its time limit.
    let hub = start_attaching_hub(|_| vec![]).await;
    let attached = attach_and_receive(&hub).await;
    expire_attachments().await;
    assert!(matches!(attached.consume_and_close(&to(60)).await, ConsumeResult::Lost(_)));
    assert_eq!(hub.types(), [op::SUBSCRIBE]);
}

#[tokio::test]
async fn failed_close_is_uncertain_unless_consume_was_refused() {
    let consume = |request: &PubSubRequest| request.r#type == Some(op::CONSUME);
    let moved = start_attaching_hub(move |r| if consume(r) { vec![event(1)] } else { vec![answer(r, 0, "")] }).await;
    let elsewhere = start_attaching_hub(move |r| vec![answer(r, 501, "127.0.0.1:9:9")]).await;
    let refuses = start_attaching_hub(move |r| if consume(r) { vec![] } else { vec![answer(r, 502, "down")] }).await;
    let dies = start_attaching_hub(move |_| vec![Step::Close]).await;
    let garbles = start_attaching_hub(move |_| vec![Step::Send(vec![0xff; 8])]).await;
    for (hub, uncertain) in [(moved, true), (elsewhere, false), (refuses, true), (dies, true), (garbles, true)] {
        let ending = attach_and_receive(&hub).await.consume_and_close(&to(60)).await;
        match (&ending, uncertain) {
            (ConsumeResult::Uncertain(_), true) | (ConsumeResult::Refused(_), false) => {}
            _ => panic!("{ending:?}"),
        }
        assert_eq!(hub.types(), [op::SUBSCRIBE, op::CONSUME, op::CLOSE_SUBSCRIPTION]);
    }
    // The time limit ends after a silent hub has received the requests.
    let silent = start_attaching_hub(move |_| vec![]).await;
    let (attached, end) = (attach_and_receive(&silent).await, to(60));
    let expire = async {
        let deadline = Instant::now() + LIMIT;
        while silent.types().len() < 3 && Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        expire_attachments().await;
    };
    let (ending, ()) = tokio::join!(attached.consume_and_close(&end), expire);
    assert!(matches!(ending, ConsumeResult::Uncertain(_)), "{ending:?}");
    assert_eq!(silent.types(), [op::SUBSCRIBE, op::CONSUME, op::CLOSE_SUBSCRIPTION]);
}

#[tokio::test]
async fn deliveries_are_drained_until_the_close_response() {
    let hub = start_hub(|request| match request.r#type {
        Some(op::SUBSCRIBE) => [answer(request, 0, "")].into_iter().chain((1..20_000).map(delivery)).collect(),
        Some(op::CLOSE_SUBSCRIPTION) => vec![answer(request, 0, "")],
        _ => vec![],
    })
    .await;
    assert_eq!(attach_and_receive(&hub).await.consume_and_close(&to(60)).await, ConsumeResult::Closed);
}

#[tokio::test(start_paused = true)]
async fn lingering_is_limited_in_time_and_number() {
    let slots = Arc::new(Semaphore::new(1));
    let linger = async || {
        let (stream, hub) = tokio::io::duplex(16);
        let connection =
            Connection { stream: Box::new(stream), received: BytesMut::new(), limit: MAX_FRAME, is_attached: true };
        connection.linger(Instant::now() + LIMIT, slots.clone()).await;
        hub
    };
    // The second round needs the slot of the first.
    for _ in 0..2 {
        let (started, mut first, mut second) = (Instant::now(), linger().await, linger().await);
        first.write_all(&[0; 1024]).await.unwrap();
        second.write_all(&[0]).await.unwrap_err();
        assert_eq!(first.read(&mut [0]).await.unwrap(), 0);
        assert_eq!(started.elapsed(), LIMIT);
    }
}

#[tokio::test]
async fn announced_addresses_are_mapped() {
    let hub = start_attaching_hub(|_| vec![]).await;
    for (announced, map) in [
        ("10.9.8.7:4080:9876", vec![("10.9.8.7:4080".to_owned(), hub.address.plain())]),
        (&*format!("10.9.8.7:{}", hub.address.port), vec![("10.9.8.7".to_owned(), "127.0.0.1".to_owned())]),
    ] {
        let options = HubOptions { addresses: map.into_iter().collect(), ..hubs().options().clone() };
        let attached = HubClient::new(options).unwrap().attach(&announced.parse().unwrap(), "t", "s").await.unwrap();
        assert_eq!(attached.hub().to_string(), announced);
    }
}
