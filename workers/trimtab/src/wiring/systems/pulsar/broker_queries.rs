//! The broker requests of `--ask-brokers`.

use std::collections::HashMap;
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use trimtab_events::LedgerCandidate;
use trimtab_runtime::journal::{Entry, Journal, RecordKind};
use trimtab_targets::pulsar::{Admin, AskBrokers, BrokerCursor, TopicName, TopicPolicies};
use trimtab_targets::{Class, TargetError};

/// Asks brokers for topic policies and cursor positions. A request can load topics, so the inventory first records
/// their state in the audit log.
pub(super) struct BrokerQueries {
    pub(super) admin: Arc<Admin>,
    pub(super) journal: Arc<Journal>,
}

impl AskBrokers for BrokerQueries {
    fn topic_policies<'a>(&'a self, name: &'a TopicName) -> BoxFuture<'a, Result<TopicPolicies, TargetError>> {
        self.admin.topic_policies(name).boxed()
    }

    fn standing<'a>(
        &'a self,
        name: &'a TopicName,
    ) -> BoxFuture<'a, Result<HashMap<String, BrokerCursor>, TargetError>> {
        self.admin.read_cursors(name).boxed()
    }

    fn record<'a>(&'a self, evidence: &'a [LedgerCandidate]) -> BoxFuture<'a, Result<(), TargetError>> {
        async move {
            let writes = evidence.iter().map(|topic| self.write_evidence(topic));
            futures::future::try_join_all(writes).await.map(|_| ())
        }
        .boxed()
    }

    fn admin(&self) -> Option<&Admin> {
        Some(&self.admin)
    }
}

impl BrokerQueries {
    async fn write_evidence(&self, topic: &LedgerCandidate) -> Result<(), TargetError> {
        let entry = Entry {
            kind: RecordKind::Evidence,
            id: String::new(),
            subject: topic.subject.clone(),
            trace_id: String::new(),
            body: serde_json::to_value(topic).unwrap_or_default(),
        };
        let operation = "recording the evidence before asking a broker";
        self.journal.write(entry).await.map(|_| ()).map_err(|e| TargetError::new(Class::Transient, operation, e))
    }
}
