//! The additional requests of a diagnosis. They are not retried, because a failure only makes a cause unknown.

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::{Deserialize, Deserializer};
use serde_json::json;
use trimtab_target_api::Result;

use super::Diagnosis;
use crate::jetstream::api::{check_name, parse_response};
use crate::jetstream::responses::StreamDetails;

/// The most subjects of one stream that are listed.
pub(super) const MAX_SUBJECTS: u64 = 10_000;

/// A stored message with its content.
#[derive(Deserialize)]
pub(super) struct Message {
    pub(super) seq: u64,
    pub(super) time: String,
    #[serde(default, deserialize_with = "decode")]
    pub(super) hdrs: Vec<u8>,
    #[serde(default, deserialize_with = "decode")]
    pub(super) data: Vec<u8>,
}

fn decode<'de, D: Deserializer<'de>>(from: D) -> std::result::Result<Vec<u8>, D::Error> {
    BASE64_STANDARD.decode(String::deserialize(from)?).map_err(serde::de::Error::custom)
}

impl Diagnosis<'_> {
    pub(super) async fn read_stream(&self, with_subjects: bool) -> Result<StreamDetails> {
        let tail = format!("STREAM.INFO.{}", check_name(self.name)?);
        let body = if with_subjects { json!({ "subjects_filter": ">" }) } else { json!({}) };
        self.limiter.acquire().await;
        self.account.parse_stream_info(&tail, &self.account.api().request(&tail, &body).await?)
    }

    pub(super) async fn read_last(&self, stream: &str, subject: &str) -> Result<Message> {
        #[derive(Deserialize)]
        struct Response {
            message: Message,
        }
        let tail = format!("STREAM.MSG.GET.{}", check_name(stream)?);
        self.limiter.acquire().await;
        Ok(self.account.api().request_json::<Response>(&tail, &json!({ "last_by_subj": subject })).await?.message)
    }

    /// The client ID of an MQTT session. The name of its consumer contains a hash of that ID.
    pub(super) async fn read_client_id(&self, consumer: &str) -> Result<String> {
        #[derive(Deserialize)]
        struct Session {
            id: String,
        }
        let hash = consumer.trim_start_matches("$MQTT_PUBREL_").split('_').next().unwrap_or_default();
        let session = match self.read_last("$MQTT_sess", &format!("$MQTT.sess.{hash}")).await {
            // With a JetStream domain, the subject has one more token.
            Err(e) if e.class == trimtab_target_api::Class::Gone => {
                self.read_last("$MQTT_sess", &format!("$MQTT.sess.*.{hash}")).await
            }
            result => result,
        };
        Ok(parse_response::<Session>("an MQTT session", &session?.data)?.id)
    }
}
