//! Stale subscribers in their grace period, and protections.

use schemars::JsonSchema;
use serde::Serialize;
use trimtab_runtime::internal::audit::NoticeView;
use trimtab_runtime::journal::RecordKind;
use trimtab_runtime::worker::Failure;

use crate::Console;

/// Stale subscribers in their grace period, and protections.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(crate) struct MarksView {
    /// Subscribers that are marked as stale.
    pub(crate) marks: Vec<MarkView>,
    /// The stored protections.
    pub(crate) protections: Vec<ProtectionView>,
}

/// A stale subscriber in its grace period.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(crate) struct MarkView {
    /// The canonical name of the subscriber.
    pub(crate) subject: String,
    /// When the subscriber was marked, in milliseconds since the Unix epoch.
    pub(crate) marked_ms: i64,
    /// The end of the grace period, in milliseconds since the Unix epoch; absent if the audit log has no notice.
    pub(crate) not_before_ms: Option<i64>,
    /// The text of the notice.
    pub(crate) says: String,
    /// Bytes that would be freed.
    pub(crate) bytes: i64,
    /// False if `bytes` is unknown, and therefore 0.
    pub(crate) has_size: bool,
    /// The user who protected the subscriber, if it is protected.
    pub(crate) protected_by: Option<String>,
}

/// A protection, which exempts resources from all actions.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(crate) struct ProtectionView {
    /// The protected name or glob.
    pub(crate) subject: String,
    /// The user who added the protection.
    pub(crate) by: String,
    /// The expiry, in milliseconds since the Unix epoch; absent if the protection is permanent.
    pub(crate) until_ms: Option<i64>,
}

impl Console {
    pub(crate) async fn marks(&self) -> Result<MarksView, Failure> {
        let (records, filter) = (self.audit_index.clone(), self.filter.clone());
        let notices = self.blocking(move || records.last(filter.as_ref(), RecordKind::Notice, 2_000)).await?;
        let mut protections = self.parts.activity.protections().await?;
        protections.sort_by(|a, b| a.subject.cmp(&b.subject));
        let lookup = trimtab_policy::StoredProtections::new(protections.clone());
        let lookup = lookup.map_err(|e| Failure::new(trimtab_target_api::Class::Bug, e))?;
        let now = self.parts.clock.now_ms();
        let mut marks = Vec::new();
        for mark in self.parts.activity.marks().await? {
            let notice = notices.iter().rev().find(|(record, _)| record.subject == mark.subject);
            let notice = NoticeView(notice.map_or(&serde_json::Value::Null, |(record, _)| &record.body));
            let protection = lookup.find(&mark.subject, now);
            marks.push(MarkView {
                not_before_ms: notice.not_before_ms(),
                says: notice.says().to_owned(),
                bytes: notice.bytes().unwrap_or(0),
                has_size: notice.bytes().is_some(),
                protected_by: protection.map(|protection| protection.by.clone()),
                marked_ms: mark.marked_ms,
                subject: mark.subject,
            });
        }
        marks.sort_by_key(|mark| (mark.not_before_ms, mark.marked_ms));
        let protections = protections.into_iter().map(|protection| ProtectionView {
            subject: protection.subject,
            by: protection.by,
            until_ms: protection.until_ms,
        });
        Ok(MarksView { marks, protections: protections.collect() })
    }
}
