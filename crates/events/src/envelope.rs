//! The event envelope: CloudEvents 1.0 attributes around one [`Body`], in structured JSON mode.

use std::borrow::Cow;

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::de::{Deserializer, Error, Visitor};
use serde::ser::{SerializeMap, Serializer};
use serde::{Deserialize, Serialize};

use crate::ids::key_digits;
use crate::{Body, Data, Invalid, key_of, shard_of};

/// The maximum size of an event. Larger content is written to files or split into pages.
pub const MAX_EVENT_BYTES: usize = 512 * 1024;

/// The W3C trace context of the span that created the event.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Trace {
    /// The `traceparent`, if any.
    pub parent: Option<String>,
    /// The `tracestate`, if any.
    pub state: Option<String>,
}

/// A CloudEvents 1.0 event. Its data is kept byte for byte so that its signature can be verified. [`Event::body`]
/// parses the data.
#[derive(Debug, Clone, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Event {
    /// Always `1.0`.
    #[serde(deserialize_with = "deserialize_interned")]
    pub specversion: Cow<'static, str>,
    /// The event id. Deterministic for decisions and candidate pages.
    pub id: String,
    /// `/trimtab/<role>/<instance>`.
    pub source: String,
    /// The event type, such as `dev.trimtab.decision.v1`.
    #[serde(rename = "type", deserialize_with = "deserialize_interned")]
    pub kind: Cow<'static, str>,
    /// `<target>/<canonical resource>`, or the shard for pages.
    pub subject: String,
    /// When the event was created, in RFC 3339 format.
    #[schemars(with = "String", extend("format" = "date-time"))]
    pub time: Timestamp,
    /// Always `application/json`.
    #[serde(deserialize_with = "deserialize_interned")]
    pub datacontenttype: Cow<'static, str>,
    /// The path of the data's schema in `schemas/`.
    #[serde(deserialize_with = "deserialize_interned")]
    pub dataschema: Cow<'static, str>,
    /// The name of the configured target.
    pub target: String,
    /// The verdict of a decision, the status of an outcome or the kind of a candidate.
    pub action: String,
    /// The routing key: 32 hexadecimal digits of the SHA-256 of the target and the resource. See [`key_of`].
    pub key: String,
    /// W3C trace context.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub traceparent: Option<String>,
    /// W3C trace state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tracestate: Option<String>,
    /// The signer's public key (nkey).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signer: Option<String>,
    /// The Ed25519 signature, in base64. It covers [`Event::signed_bytes`] or, if there is a `proof`, the Merkle root.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signature: Option<String>,
    /// For an event that was signed in a batch: the Merkle path from the hash of [`Event::signed_bytes`] to the root
    /// (SHA-256, as in RFC 6962, section 2.1), in base64. Each step is one byte (0 for a left sibling, 1 for a right
    /// sibling) followed by the sibling's hash. The signature covers the text `trimtab events v1 ` followed by the
    /// root.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proof: Option<String>,
    /// The body, as JSON.
    #[schemars(with = "serde_json::Value")]
    pub data: Data,
}

/// What the routing attributes of an event are derived from.
pub(crate) struct Address<'a> {
    pub(crate) target: &'a str,
    /// The resource, without the target.
    pub(crate) subject: &'a str,
    pub(crate) action: &'a str,
}

const SPECVERSION: &str = "1.0";
const CONTENT_TYPE: &str = "application/json";

/// Deserialises a string without allocating if it is one of the known constants.
fn deserialize_interned<'de, D: Deserializer<'de>>(from: D) -> Result<Cow<'static, str>, D::Error> {
    struct Text;

    impl Visitor<'_> for Text {
        type Value = Cow<'static, str>;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("a string")
        }

        fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
            let mut known = [SPECVERSION, CONTENT_TYPE].into_iter().chain(Body::NAMES.iter().flatten().copied());
            Ok(known.find(|known| *known == text).map_or_else(|| Cow::Owned(text.to_owned()), Cow::Borrowed))
        }
    }

    from.deserialize_str(Text)
}

impl Event {
    /// Wraps `body` in an event. Pages name no target and take it from `target`; any other body must agree with it. The
    /// ledger lists of a decision or outcome are abridged if the event would otherwise be too large.
    ///
    /// # Errors
    /// If the event would be larger than [`MAX_EVENT_BYTES`].
    pub fn new(
        id: impl Into<String>,
        source: &str,
        target: &str,
        time: Timestamp,
        trace: Trace,
        body: impl Into<Body>,
    ) -> Result<Event, Invalid> {
        let mut body = body.into();
        let [kind, schema] = body.names();
        let json = |body: &Body| body.json().map_err(|e| Invalid(format!("cannot serialise {kind}: {e}")));
        let too_large = |data: &Data| data.get().len() > MAX_EVENT_BYTES - 4096;
        let mut data = json(&body)?;
        if too_large(&data) {
            body.abridge();
            data = json(&body)?;
        }
        let (_, subject, action) = body.address();
        if too_large(&data) {
            let length = data.get().len();
            return Err(Invalid(format!(
                "{kind} for {subject} has {length} bytes, over the event size limit of {MAX_EVENT_BYTES}"
            )));
        }
        let address = Address { target, subject: &subject, action };
        let event = Event::with_data(id.into(), source, time, [kind.into(), schema.into()], address, data);
        Ok(Event { traceparent: trace.parent, tracestate: trace.state, ..event })
    }

    /// An unsigned event without a trace context.
    pub(crate) fn with_data(
        id: String,
        source: &str,
        time: Timestamp,
        [kind, dataschema]: [Cow<'static, str>; 2],
        Address { target, subject, action }: Address<'_>,
        data: Data,
    ) -> Event {
        Event {
            specversion: SPECVERSION.into(),
            id,
            source: source.to_owned(),
            kind,
            key: key_of(target, subject),
            subject: [target, "/", subject].concat(),
            time,
            datacontenttype: CONTENT_TYPE.into(),
            dataschema,
            target: target.to_owned(),
            action: action.to_owned(),
            traceparent: None,
            tracestate: None,
            signer: None,
            signature: None,
            proof: None,
            data,
        }
    }

    /// Parses the body and checks that the attributes agree with it. Queues route by the attributes, so an event whose
    /// attributes contradict its data is refused.
    ///
    /// # Errors
    /// If the type is unknown, the data does not match it, or an attribute contradicts the data.
    pub fn body(&self) -> Result<Body, Invalid> {
        self.check_version()?;
        let body = Body::parse(&self.kind, self.data.get())?;
        let (target, subject, action) = body.address();
        self.check_address(Address { target, subject: &subject, action })?;
        Ok(body)
    }

    pub(crate) fn check_version(&self) -> Result<(), Invalid> {
        if self.specversion != SPECVERSION {
            return Err(Invalid(format!("specversion {:?} is not 1.0", self.specversion)));
        }
        Ok(())
    }

    /// Checks the attributes against the address of the data. An empty target matches any.
    pub(crate) fn check_address(&self, Address { target, subject, action }: Address<'_>) -> Result<(), Invalid> {
        if !target.is_empty() && target != self.target {
            return Err(Invalid(format!("the attribute target is {:?}, but the data has {target:?}", self.target)));
        }
        if self.action != action {
            return Err(Invalid(format!("the attribute action is {:?}, but the data has {action:?}", self.action)));
        }
        let named = self.subject.strip_prefix(&self.target).and_then(|rest| rest.strip_prefix('/'));
        if named != Some(subject) || self.key.as_bytes() != key_digits(&self.target, subject) {
            return Err(Invalid(format!("the attributes subject and key do not match the data's subject {subject:?}")));
        }
        Ok(())
    }

    /// The shard of the event's key.
    pub fn shard(&self) -> u32 {
        shard_of(&self.key)
    }

    /// The event's trace context.
    pub fn trace(&self) -> Trace {
        Trace { parent: self.traceparent.clone(), state: self.tracestate.clone() }
    }

    /// The bytes that a signature covers: each routing or identifying attribute and the data, prefixed with its length.
    pub fn signed_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.data.get().len() + 512);
        self.feed_signed(|part| bytes.extend_from_slice(part));
        bytes
    }

    /// Passes [`Event::signed_bytes`] to `to` in pieces, without allocating.
    pub fn feed_signed(&self, mut to: impl FnMut(&[u8])) {
        let parts = [
            &*self.id,
            &self.source,
            &self.kind,
            &self.subject,
            &self.target,
            &self.action,
            &self.key,
            self.data.get(),
        ];
        for part in parts {
            to(&(part.len() as u64).to_be_bytes());
            to(part.as_bytes());
        }
    }

    /// Serialises the event as JSON.
    ///
    /// # Errors
    /// If the event is larger than [`MAX_EVENT_BYTES`].
    pub fn to_bytes(&self) -> Result<Vec<u8>, Invalid> {
        let mut bytes = Vec::with_capacity(self.data.get().len() + 1024);
        self.write(&mut bytes)?;
        Ok(bytes)
    }

    /// Like [`Event::to_bytes`], but appends to a buffer.
    ///
    /// # Errors
    /// If the event is larger than [`MAX_EVENT_BYTES`].
    pub fn write(&self, to: &mut Vec<u8>) -> Result<(), Invalid> {
        let before = to.len();
        serde_json::to_writer(&mut *to, self)
            .map_err(|e| Invalid(format!("cannot serialise event {}: {e}", self.id)))?;
        let length = to.len() - before;
        if length > MAX_EVENT_BYTES {
            return Err(Invalid(format!(
                "event {} has {length} bytes, over the event size limit of {MAX_EVENT_BYTES}",
                self.id
            )));
        }
        Ok(())
    }

    /// Serialises every field except the data.
    fn attributes<M: SerializeMap>(&self, map: &mut M) -> Result<(), M::Error> {
        map.serialize_entry("specversion", &self.specversion)?;
        map.serialize_entry("id", &self.id)?;
        map.serialize_entry("source", &self.source)?;
        map.serialize_entry("type", &self.kind)?;
        map.serialize_entry("subject", &self.subject)?;
        map.serialize_entry("time", &self.time)?;
        map.serialize_entry("datacontenttype", &self.datacontenttype)?;
        map.serialize_entry("dataschema", &self.dataschema)?;
        map.serialize_entry("target", &self.target)?;
        map.serialize_entry("action", &self.action)?;
        map.serialize_entry("key", &self.key)?;
        let optional = [
            ("traceparent", &self.traceparent),
            ("tracestate", &self.tracestate),
            ("signer", &self.signer),
            ("signature", &self.signature),
            ("proof", &self.proof),
        ];
        for (name, value) in optional {
            if let Some(value) = value {
                map.serialize_entry(name, value)?;
            }
        }
        Ok(())
    }

    /// Parses the envelope from JSON. The data is only checked to be JSON; [`Event::body`] parses it.
    ///
    /// # Errors
    /// If the input is too large or is not an event envelope.
    pub fn from_bytes(bytes: &[u8]) -> Result<Event, Invalid> {
        if bytes.len() > MAX_EVENT_BYTES {
            return Err(Invalid(format!(
                "the event has {} bytes, over the event size limit of {MAX_EVENT_BYTES}",
                bytes.len()
            )));
        }
        serde_json::from_slice(bytes).map_err(|e| Invalid(format!("not an event: {e}")))
    }
}

impl Serialize for Event {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(None)?;
        self.attributes(&mut map)?;
        map.serialize_entry("data", &self.data)?;
        map.end()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ScanRequest, Scope, Trigger};

    fn request() -> Event {
        let id = uuid::Uuid::from_u128(7);
        let body = ScanRequest { id, target: "pulsar".into(), scope: Scope::default(), trigger: Trigger::Cli };
        Event::new(id.to_string(), "/trimtab/cli/x", "pulsar", Timestamp::UNIX_EPOCH, Trace::default(), body)
            .expect("small")
    }

    #[test]
    fn event_round_trips_through_bytes() {
        let event = request();
        let back = Event::from_bytes(&event.to_bytes().expect("small")).expect("ours");
        assert_eq!(back.body(), event.body());
        assert_eq!(back.signed_bytes(), event.signed_bytes());
    }

    #[test]
    fn optional_attributes_round_trip() {
        let mut event = request();
        for fill in [0, 1] {
            if fill == 1 {
                let text = || Some("a \"text\"\n".to_owned());
                (event.traceparent, event.tracestate) = (text(), text());
                (event.signer, event.signature, event.proof) = (text(), text(), text());
            }
            let bytes = event.to_bytes().expect("small");
            let back: Event = serde_json::from_slice(&bytes).expect("an event");
            assert_eq!(back.to_bytes().expect("small"), bytes);
        }
    }

    #[test]
    fn data_that_is_not_json_is_refused() {
        let text = String::from_utf8(request().to_bytes().expect("small")).expect("utf-8");
        let broken = text.replace("\"data\":{", "\"data\":{\"");
        assert!(Event::from_bytes(broken.as_bytes()).is_err());
    }

    #[test]
    fn attributes_that_disagree_with_the_data_are_refused() {
        for change in [
            |e: &mut Event| e.target = "other".into(),
            |e: &mut Event| e.action = "trim".into(),
            |e: &mut Event| e.subject = "pulsar/x".into(),
            |e: &mut Event| e.key = "0".repeat(32),
            |e: &mut Event| e.kind = "dev.trimtab.decision.v1".into(),
            |e: &mut Event| e.specversion = "0.3".into(),
        ] {
            let mut event = request();
            change(&mut event);
            assert!(event.body().is_err(), "{event:?}");
        }
    }

    #[test]
    fn unknown_attributes_and_fields_are_refused() {
        let text = String::from_utf8(request().to_bytes().expect("small")).expect("utf-8");
        let extra = text.replacen('{', "{\"extra\":1,", 1);
        assert!(Event::from_bytes(extra.as_bytes()).is_err());
        let extra = text.replacen("\"data\":{", "\"data\":{\"extra\":1,", 1);
        assert!(Event::from_bytes(extra.as_bytes()).expect("the envelope is fine").body().is_err());
    }

    #[test]
    fn position_of_data_field_does_not_matter() {
        let mut event = request();
        event.source = "/trimtab/,\"data\":{}}/x".to_owned();
        event.tracestate = Some("a=1".to_owned());
        let ours = String::from_utf8(event.to_bytes().expect("small")).expect("utf-8");
        let data = event.data.get().to_owned();
        let head = ours.strip_suffix(&format!(",\"data\":{data}}}")).expect("data is last");
        let spread = serde_json::to_string_pretty(&serde_json::from_str::<serde_json::Value>(&ours).expect("JSON"));
        let others = [
            format!("{{\"data\":{data},{}}}", &head[1..]),
            format!("{head}, \"data\" : {data} }}\n"),
            format!("{},\"data\":{data},\"tracestate\":\"a=1\"}}", head.replacen(",\"tracestate\":\"a=1\"", "", 1)),
            spread.expect("JSON"),
            ours,
        ];
        for text in others {
            assert_eq!(Event::from_bytes(text.as_bytes()).expect("an event").body(), event.body(), "{text}");
        }
    }
}
