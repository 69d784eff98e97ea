//! Describes a user's approval of actions that exceeded a safety limit.

use trimtab_runtime::internal::audit::AuditEvent;
use trimtab_runtime::journal::Record;

/// How a limit was overridden.
pub(super) struct Override<'a> {
    pub(super) by: &'a str,
    /// Completes "approved".
    pub(super) how: &'static str,
    pub(super) limit: &'a str,
}

impl Override<'_> {
    /// `None` for any other record, and for the approval of a plan within the limits.
    pub(super) fn of(record: &Record) -> Option<Override<'_>> {
        let (by, how, limit) = match AuditEvent::of(record) {
            AuditEvent::Approve(approval) => match record.body["exceeded_limit"].as_str() {
                Some(limit) => {
                    let how = match record.body["approved_with"].as_str() {
                        Some("prompt") => "at the prompt",
                        Some("digest") => "with --approve",
                        _ => "explicitly",
                    };
                    (approval.by(), how, limit)
                }
                None => (approval.by(), "in the console", approval.confirmed()),
            },
            AuditEvent::Confirm(request) if request.scan().is_some() => {
                (request.by(), "by confirmation", request.why())
            }
            _ => return None,
        };
        (!limit.is_empty()).then_some(Override { by, how, limit })
    }
}
