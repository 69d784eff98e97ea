//! Admin API calls that list and describe topics without loading them.

use std::collections::HashMap;

use reqwest::{Method, StatusCode, Url};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::auth::VERSION;
use super::queries::parse_release;
use super::{Admin, Answer, Verb};
use crate::http_error::reason_of;
use crate::outgoing::Checked;
use crate::pulsar::names::{TopicName, percent};
use trimtab_target_api::{Class, Result, TargetError};

/// Attempts of a request that a busy broker rejects. The client backs off between them.
const MAX_ATTEMPTS: usize = 4;

pub(super) const LOAD_STATE: &str = "/admin/v3/transactions/transactionBufferInternalStats/";

/// Whether the owner of a topic has it loaded.
pub(in crate::pulsar) enum LoadState {
    Loaded,
    Unloaded { owner: Url },
    Unknown(String),
}

/// The totals of all ledgers of an unloaded topic, including the last one.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(in crate::pulsar) struct OfflineTotals {
    pub(in crate::pulsar) storage_size: i64,
    /// Counts entries, despite its name.
    pub(in crate::pulsar) total_messages: i64,
    pub(in crate::pulsar) stat_generated_at: i64,
}

/// The addresses of a topic's owner.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(in crate::pulsar) struct OwnerAddresses {
    pub(in crate::pulsar) broker_url: Option<String>,
    pub(in crate::pulsar) broker_url_tls: Option<String>,
}

impl Admin {
    /// Sends a GET request, starting at `broker` if one is given, and repeats it while the broker is busy.
    async fn get_with_retry(
        &self,
        broker: Option<&Url>,
        path: &str,
        what: &str,
        checked: Checked<'_>,
    ) -> Result<Answer> {
        let mut attempts = 0;
        loop {
            // Boxed, because the futures of an action nest deeply enough to exhaust a thread's stack.
            let answer = match broker {
                Some(broker) => {
                    Box::pin(self.call_from(broker, &Verb::GET, path, what, checked)).await.map_err(|e| e.error)?
                }
                None => Box::pin(self.call(Method::GET, path, what, checked)).await?,
            };
            attempts += 1;
            let is_busy = matches!(answer.status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE);
            if !is_busy || attempts == MAX_ATTEMPTS {
                return Ok(answer);
            }
        }
    }

    /// Sends a request. A scan through the brokers depends on all its reads, so it repeats those that are rejected.
    pub(super) async fn call_or_repeat(
        &self,
        method: Method,
        path: &str,
        what: &str,
        checked: Checked<'_>,
    ) -> Result<Answer> {
        if self.discovers_brokers && method == Method::GET {
            return self.get_with_retry(None, path, what, checked).await;
        }
        Box::pin(self.call(method, path, what, checked)).await
    }

    /// Reads and decodes a resource. `None` if the broker answers 404.
    pub(in crate::pulsar) async fn find<T: DeserializeOwned>(&self, path: &str, what: &str) -> Result<Option<T>> {
        let answer = self.get_with_retry(None, path, what, Checked::No).await?;
        if answer.status == StatusCode::NOT_FOUND && is_from_broker(&answer) {
            return Ok(None);
        }
        self.check_status(&answer, what)?;
        answer.decode(what).map(Some)
    }

    /// The namespaces of a tenant. Empty if it does not exist.
    pub(in crate::pulsar) async fn list_namespaces(&self, tenant: &str) -> Result<Vec<String>> {
        let path = format!("namespaces/{}", percent(tenant));
        Ok(self.find(&path, &format!("listing the namespaces of {tenant}")).await?.unwrap_or_default())
    }

    /// The persistent topics of a namespace, with system topics and single partitions. Empty if it does not exist.
    pub(in crate::pulsar) async fn list_topics(&self, namespace: &str) -> Result<Vec<String>> {
        let path = format!("persistent/{namespace}?includeSystemTopic=true");
        Ok(self.find(&path, &format!("listing the topics of {namespace}")).await?.unwrap_or_default())
    }

    /// The full names of a namespace's partitioned topics.
    pub(in crate::pulsar) async fn list_partitioned(&self, namespace: &str) -> Result<Vec<String>> {
        let path = format!("persistent/{namespace}/partitioned?includeSystemTopic=true");
        Ok(self.find(&path, &format!("listing the partitioned topics of {namespace}")).await?.unwrap_or_default())
    }

    /// The local names of a namespace's scalable topics. Brokers before 5.0 have none.
    pub(in crate::pulsar) async fn list_scalable(&self, namespace: &str) -> Result<Vec<String>> {
        let what = format!("listing the scalable topics of {namespace}");
        let answer = self.get_with_retry(None, &format!("scalable/{namespace}"), &what, Checked::No).await?;
        if matches!(answer.status, StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED) {
            return Ok(Vec::new());
        }
        self.check_status(&answer, &what)?;
        let prefix = format!("topic://{namespace}/");
        let names: Vec<String> = answer.decode(&what)?;
        Ok(names.iter().map(|name| name.strip_prefix(&prefix).unwrap_or(name).to_owned()).collect())
    }

    /// Reads a topic's `internal-info`. The inner error concerns only this topic, which may not exist.
    pub(in crate::pulsar) async fn internal_info<T: DeserializeOwned>(&self, name: &TopicName) -> Result<Result<T>> {
        self.describe_topic(None, name, "internal-info").await
    }

    /// Whether `owner` may be asked for the [`Admin::offline_totals`] of a topic with a cursor. Before 5.0, that request
    /// blocks one of the broker's managed ledger threads for 60 s, and so stalls other topics.
    ///
    /// Source: `ManagedLedgerFactoryImpl.calculateCursorBacklogs` of Pulsar 4.2 and 5.0.
    pub(in crate::pulsar) async fn can_report_offline_totals(&self, owner: &Url, namespace: &str) -> Result<bool> {
        let read = async {
            let answer = self.get_with_retry(Some(owner), VERSION, "reading the broker's version", Checked::No).await?;
            Ok(parse_release(&String::from_utf8_lossy(&answer.body)).filter(|_| answer.status.is_success()))
        };
        // During an upgrade, the brokers run different releases, and a proxy can choose another one for each request.
        let origin = owner.origin().ascii_serialization();
        if self.release.get(&origin, read).await?.is_none_or(|(major, _)| major < 5) {
            return Ok(false);
        }
        let is_one_broker = async {
            let brokers = self.list_brokers().await.unwrap_or_default();
            Ok(brokers.len() == 1 || brokers.iter().any(|id| super::homes::is_address_of(owner, id)))
        };
        Ok(self.homes.home(namespace).is_some() || self.is_one_broker.get(&origin, is_one_broker).await?)
    }

    /// Has a broker read the topic's last ledger from BookKeeper. The inner error concerns only this topic.
    pub(in crate::pulsar) async fn offline_totals(
        &self,
        owner: &Url,
        name: &TopicName,
    ) -> Result<Result<OfflineTotals>> {
        self.describe_topic(Some(owner), name, "backlog").await
    }

    async fn describe_topic<T: DeserializeOwned>(
        &self,
        broker: Option<&Url>,
        name: &TopicName,
        resource: &str,
    ) -> Result<Result<T>> {
        let what = format!("reading the {resource} of {}", name.subject());
        let answer =
            self.get_with_retry(broker, &format!("{}/{resource}", name.admin_path()), &what, Checked::No).await?;
        match self.check_status(&answer, &what) {
            Err(e) if is_unavailable(answer.status) => Err(e),
            checked => Ok(checked.and_then(|()| answer.decode(&what))),
        }
    }

    /// Asks the owner whether it has a topic loaded. This is the only request about one topic that neither loads it nor
    /// needs a superuser; `broker-stats/topics` can be a minute old. It works with transactions disabled.
    ///
    /// Source: `TransactionsBase.getExistingPersistentTopicAsync` of Pulsar 4.0 to 5.0.
    pub(in crate::pulsar) async fn load_state(&self, name: &TopicName) -> Result<LoadState> {
        let what = format!("asking whether {} is loaded", name.subject());
        let topic = format!("{}/{}", name.namespace, percent(&name.local));
        let path = format!("{LOAD_STATE}{topic}");
        let answer = self.get_with_retry(None, &path, &what, Checked::No).await?;
        let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        let reason = body["reason"].as_str().unwrap_or_default();
        Ok(match self.check_status(&answer, &what) {
            Ok(()) if body["snapshotType"].is_string() => LoadState::Loaded,
            Ok(()) => LoadState::Unknown(format!("{what}: unexpected answer {:?}", reason_of(&answer.body))),
            Err(e) if is_unavailable(answer.status) => return Err(e),
            Err(e) if e.class() != Class::Gone => LoadState::Unknown(e.to_string()),
            Err(_) if reason.strip_prefix("Topic not found ") == Some(&name.subject()) => {
                LoadState::Unloaded { owner: answer.url }
            }
            Err(_) if reason.starts_with("Transaction buffer Snapshot") => LoadState::Loaded,
            Err(e) => LoadState::Unknown(format!("{e}; this needs Pulsar 4.0 or later, and /admin/v3 on any proxy")),
        })
    }

    /// Looks up the owner of a topic. Unlike a lookup over the binary protocol, this preloads nothing.
    pub(in crate::pulsar) async fn look_up(&self, name: &TopicName) -> Result<Option<OwnerAddresses>> {
        let what = format!("looking up the owner of {}", name.subject());
        self.find(&format!("/lookup/v2/topic/{}", name.admin_path()), &what).await
    }

    /// The properties of a subscription. Loads the topic.
    pub(in crate::pulsar) async fn subscription_properties(
        &self,
        name: &TopicName,
        subscription: &str,
    ) -> Result<HashMap<String, String>> {
        let path = format!("{}/subscription/{}/properties", name.admin_path(), percent(subscription));
        let what = format!("reading the properties of the subscription {subscription:?} of {}", name.subject());
        Ok(self.find::<Option<_>>(&path, &what).await?.flatten().unwrap_or_default())
    }

    /// Whether the cluster vouches for the target of a redirect that the known broker at `from` has sent.
    pub(super) async fn is_cluster_member(&self, from: &Url, to: &Url) -> bool {
        let (what, list) = ("listing the brokers", super::endpoint(from, "brokers"));
        let Ok((answer, _)) = self.send_authenticated(&Verb::GET, &list, what, Checked::No).await else {
            return false;
        };
        match self.check_status(&answer, what).and_then(|()| answer.decode::<Vec<String>>(what)) {
            Ok(brokers) => brokers.iter().any(|id| super::homes::is_address_of(to, id)),
            // A tenant admin may not list brokers. A redirect to a peer cluster neither adds nor changes this parameter.
            Err(_) if matches!(answer.status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => {
                let value =
                    |url: &Url| url.query_pairs().find(|(name, _)| name == "authoritative").map(|(_, v)| v == "true");
                value(to).is_some_and(|new| value(from) != Some(new)) || self.is_named_by_lookup(from, to).await
            }
            Err(_) => false,
        }
    }

    /// Whether a lookup at `from` names `to` as the owner. Pulsar 5.0 adds no parameter to a redirect to an owner.
    async fn is_named_by_lookup(&self, from: &Url, to: &Url) -> bool {
        let after = |prefix| from.path().split_once(prefix).map(|(_, rest)| rest.split('/').collect::<Vec<_>>());
        let topic = match (
            after("/v2/persistent/").or(after(LOAD_STATE)).as_deref(),
            after("/v2/non-persistent/").as_deref(),
        ) {
            (Some([tenant, namespace, local, ..]), _) => format!("{tenant}/{namespace}/{local}"),
            // Only a question about an owned bundle is redirected, so this wakes nothing.
            (_, Some([tenant, namespace, ..])) => format!("{tenant}/{namespace}/__change_events"),
            _ => return false,
        };
        let (what, url) =
            ("looking up an owner", super::endpoint(from, &format!("/lookup/v2/topic/persistent/{topic}")));
        let Ok((answer, _)) = self.send_authenticated(&Verb::GET, &url, what, Checked::No).await else {
            return false;
        };
        let owner: Value = answer.decode(what).unwrap_or_default();
        let named = |key| Url::parse(owner[key].as_str()?).ok();
        ["httpUrl", "httpUrlTls"].into_iter().filter_map(named).any(|url| url.origin() == to.origin())
    }

    /// The error for a 404 that must not be read as "nothing there".
    pub(in crate::pulsar) fn not_found(what: &str) -> TargetError {
        TargetError::new(Class::Gone, what, "the broker answers 404 Not Found; check that the address is a broker's")
    }
}

/// A broker explains a 404 in JSON. A proxy or a wrong path does not, and says nothing about the resource.
fn is_from_broker(answer: &Answer) -> bool {
    serde_json::from_slice::<Value>(&answer.body).is_ok_and(|body| body["reason"].is_string())
}

/// Whether the status concerns the broker or a proxy, and not the resource.
fn is_unavailable(status: StatusCode) -> bool {
    matches!(status.as_u16(), 429 | 502..=504)
}
