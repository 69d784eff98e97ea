//! Admin API calls that assign and unload bundles without preloading them.

use reqwest::{Method, StatusCode};
use serde_json::Value;

use super::{Admin, Verb};
use crate::outgoing::Checked;
use crate::pulsar::names::{SYSTEM, TopicName, percent};
use trimtab_target_api::{Class, Result};

impl Admin {
    /// Gives the bundle of a system topic an owner without preloading the bundle. The topic need not exist.
    ///
    /// # Errors
    /// If the broker does not answer, or does not serve the namespace.
    pub async fn assign_bundle(&self, system_topic: &TopicName) -> Result<()> {
        self.assign_bundle_checked(system_topic, Checked::No).await
    }

    pub(crate) async fn assign_bundle_checked(&self, system_topic: &TopicName, checked: Checked<'_>) -> Result<()> {
        let what = format!("reading the statistics of {}", system_topic.subject());
        let path = format!("{}/stats", system_topic.admin_path());
        let answer = self.call_or_repeat(Method::GET, &path, &what, checked).await?;
        let stats: Value = match self.check_status(&answer, &what) {
            Ok(()) => answer.decode(&what)?,
            Err(e) if e.class() == Class::Gone => Value::Null,
            Err(e) => return Err(e),
        };
        if system_topic.base() == SYSTEM[0] {
            let mut starts = self.urls.clone();
            if starts.is_empty() {
                starts.extend(self.addresses().await?.into_iter().next());
            }
            let is_redirected = starts.iter().all(|url| url.origin() != answer.url.origin());
            self.homes.record(&system_topic.namespace, &answer.url, is_redirected, &stats);
        }
        Ok(())
    }

    /// Whether, at the last assignment, only the owner read `__change_events` and requests cannot be sent straight to it.
    pub(in crate::pulsar) fn has_unreachable_sole_reader(&self, namespace: &str) -> bool {
        self.homes.has_unreachable_sole_reader(namespace)
    }

    /// The number of loaded non-persistent topics in a bundle. `None` if it has no owner. Asking assigns none.
    pub(in crate::pulsar) async fn non_persistent_topics(
        &self,
        namespace: &str,
        bundle: &str,
    ) -> Result<Option<usize>> {
        let what = format!("asking whether {namespace}/{bundle} has an owner");
        let path = format!("non-persistent/{namespace}/{bundle}");
        let answer = self.get(&path, &what).await?;
        let topics: Option<Vec<String>> = answer.decode(&what)?;
        Ok((answer.status != StatusCode::NO_CONTENT).then(|| topics.unwrap_or_default().len()))
    }

    /// Unloads a bundle, if it has an owner. Its next owner is `next`, if that is given. Needs a superuser.
    pub(in crate::pulsar) async fn unload_bundle(
        &self,
        namespace: &str,
        bundle: &str,
        next: Option<&str>,
    ) -> Result<()> {
        self.homes.forget_owners(namespace);
        let query = next.map(|broker| format!("?destinationBroker={}", percent(broker))).unwrap_or_default();
        let path = format!("namespaces/{namespace}/{bundle}/unload{query}");
        self.expect_success(Method::PUT, &path, &format!("unloading {namespace}/{bundle}"), Checked::No).await.map(drop)
    }

    /// Splits `bundle` so that `topic` has one to itself. The owner keeps all parts and its clients. Needs a superuser.
    pub(in crate::pulsar) async fn isolate_topic(&self, topic: &TopicName, bundle: &str) -> Result<()> {
        let (namespace, hash) = (&topic.namespace, u64::from(topic.bundle_hash()));
        let path = format!("namespaces/{namespace}/{bundle}/split?splitAlgorithmName=specified_positions_divide");
        let verb = Verb { method: Method::PUT, body: format!("[{hash},{}]", hash + 1) };
        let what = format!("splitting {namespace}/{bundle}");
        self.check_status(&self.call_with(&verb, &path, &what, Checked::No).await?, &what)
    }

    /// The ids of the running brokers. Needs a superuser.
    pub(in crate::pulsar) async fn list_brokers(&self) -> Result<Vec<String>> {
        Ok(self.find::<Option<_>>("brokers", "listing the brokers").await?.flatten().unwrap_or_default())
    }
}
