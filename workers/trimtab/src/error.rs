//! The errors that decide how a command or a call of the API ends.

use tokio_util::sync::CancellationToken;
use trimtab_bus::BusError;
use trimtab_executor::internal::NoAction;
use trimtab_runtime::worker::Failure;
use trimtab_scanner::internal::ReadError;
use trimtab_target_api::{Class, TargetError};

/// An error in the arguments or the configuration, which ends the process with exit code 2.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Usage(pub(crate) String);

pub(crate) fn is_usage_error(error: &anyhow::Error) -> bool {
    error.is::<Usage>()
        || error.is::<trimtab_runtime::config::ConfigError>()
        || error.downcast_ref().is_some_and(ReadError::is_invalid)
        || error.is::<NoAction>()
}

/// Whether the error can end without an operator, as when a server is down.
pub(crate) fn is_outage(error: &anyhow::Error) -> bool {
    !is_usage_error(error)
        && error.chain().any(|cause| {
            matches!(cause.downcast_ref(), Some(TargetError { class: Class::Transient, .. }))
                || matches!(cause.downcast_ref(), Some(Failure::Failed { class: Class::Transient, .. }))
                || matches!(cause.downcast_ref(), Some(BusError::Unavailable { .. }))
        })
}

/// The process was stopped before it began its work. A command that runs until it is stopped then exits with 0.
#[derive(Debug, thiserror::Error)]
#[error("interrupted; the work is not done")]
pub(crate) struct Interrupted;

/// Runs a step of the start-up, or fails with [`Interrupted`] as soon as `stop` is cancelled.
pub(crate) async fn unless_stopped<T>(
    stop: &CancellationToken,
    step: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    stop.run_until_cancelled(step).await.ok_or(Interrupted)?
}

/// An error and its causes on one line. Omits a cause that an outer error already quotes.
pub(crate) fn describe_error(error: &anyhow::Error) -> String {
    let mut text = error.to_string();
    for cause in error.chain().skip(1).map(ToString::to_string) {
        if !text.contains(&cause) {
            text += &format!(": {cause}");
        }
    }
    text
}

/// A plan or scan exceeded a safety limit.
#[derive(Debug, thiserror::Error)]
pub(crate) struct LimitExceeded(pub(crate) String);

impl std::fmt::Display for LimitExceeded {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let is_cap = trimtab_events::internal::v1::ScanStop::parse(&self.0).is_none();
        let hint = if is_cap { ". Limits can also be set under [caps] in the configuration" } else { "" };
        write!(f, "stopped before the first action: {}{hint}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_is_printed_once() {
        let error = anyhow::anyhow!("disk full").context("cannot write: disk full").context("cannot save the plan");
        assert_eq!(describe_error(&error), "cannot save the plan: cannot write: disk full");
    }
}
