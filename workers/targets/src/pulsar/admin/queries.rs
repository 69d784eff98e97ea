//! Admin API calls that read settings and policies.

use reqwest::Method;
use serde::Deserialize;
use trimtab_events::Retention;

use super::Admin;
use crate::error::{Class, Result, TargetError};
use crate::pulsar::names::{TopicName, percent};
use crate::pulsar::policies::TopicPolicies;

impl Admin {
    /// What a topic sets for itself. Can load the topics of a bundle, see the module documentation of [`crate::pulsar`].
    ///
    /// # Errors
    /// When the broker does not answer or the answer is not understood.
    pub async fn topic_policies(&self, name: &TopicName) -> Result<TopicPolicies> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Raw {
            retention_time_in_minutes: i64,
            #[serde(rename = "retentionSizeInMB")]
            retention_size_in_mb: i64,
        }
        let base = format!("persistent/{}/{}", name.namespace, percent(name.base()));
        let retention: Option<Raw> = self.optional(&format!("{base}/retention"), name).await?;
        let ttl_s: Option<i64> = self.optional(&format!("{base}/messageTTL"), name).await?;
        let retention =
            retention.map(|raw| Retention { minutes: raw.retention_time_in_minutes, mib: raw.retention_size_in_mb });
        Ok(TopicPolicies { retention, ttl_s, ..TopicPolicies::default() })
    }

    async fn optional<T: serde::de::DeserializeOwned>(&self, path: &str, name: &TopicName) -> Result<Option<T>> {
        let what = format!("asking for the policies of {}", name.base_subject());
        let answer = self.checked(Method::GET, path, what.clone()).await?;
        if answer.body.iter().all(u8::is_ascii_whitespace) {
            return Ok(None);
        }
        serde_json::from_slice(&answer.body).map_err(|e| TargetError::new(Class::Transient, what, e))
    }
}
