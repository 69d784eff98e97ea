//! Adds and removes protections.

use std::time::SystemTime;

use trimtab_events::Protection;
use trimtab_runtime::clock::Clock;

use super::{Client, Result};
use crate::config::ProcessConfig;
use crate::error::Usage;
use crate::process::Process;
use crate::wiring::{self, StoreAccess};

impl Client {
    /// Keeps trimtab from acting on a resource and everything below it, as `trimtab protect` does. `name` can be a
    /// glob. A server's own policies can still delete the data; a plan reports that for Pulsar.
    ///
    /// Returns a warning if the name matches nothing or could not be looked up, or if the store may have lost other
    /// protections. The protection is stored either way.
    ///
    /// # Errors
    /// If the name is malformed or of another system, `by` is empty, `until` has passed, or the store fails.
    pub fn protect(
        &self,
        name: &str,
        by: &str,
        until: Option<SystemTime>,
    ) -> impl Future<Output = Result<Option<String>>> + Send + use<> {
        let (subject, by) = (name.to_owned(), by.to_owned());
        self.call(async move |client| {
            let until_ms = until.map(|until| end_ms(&subject, until)).transpose()?;
            client.change_protection(Protection { subject, by, until_ms }, false).await
        })
    }

    /// Removes a protection, as `trimtab protect --remove` does.
    ///
    /// # Errors
    /// If this target has no such protection, `by` is empty, or the store fails.
    pub fn unprotect(&self, name: &str, by: &str) -> impl Future<Output = Result<()>> + Send + use<> {
        let protection = Protection { subject: name.to_owned(), by: by.to_owned(), until_ms: None };
        self.call(async move |client| client.change_protection(protection, true).await.map(drop))
    }

    async fn change_protection(&self, protection: Protection, remove: bool) -> anyhow::Result<Option<String>> {
        let (name, target) = (&protection.subject, self.config.target());
        if !self.config.system.accepts_name(name) {
            anyhow::bail!(Usage(format!("{name:?} belongs to another system than {target}; check the name")));
        }
        let journal = wiring::open_audit_log(&self.config, "protect", Clock::system())?;
        let process = Process::open_store(ProcessConfig::clone(&self.config), StoreAccess::Shared).await?;
        process.forward_records(&journal, "protect");
        let result = match process.protections(journal).apply(&protection, remove).await {
            Ok(()) if !remove => {
                let blocked = process.guard.check().await.err().map(|blocked| format!("no action runs: {blocked}"));
                let warnings = process.check_protected_name(name).await.warning(name).into_iter().chain(blocked);
                Ok(warnings.reduce(|first, second| format!("{first}\n{second}")))
            }
            result => result.map(|()| None),
        };
        process.shut_down().await;
        Ok(result?)
    }
}

fn end_ms(name: &str, until: SystemTime) -> std::result::Result<i64, Usage> {
    let end = jiff::Timestamp::try_from(until).ok().filter(|_| until > SystemTime::now());
    let invalid =
        || Usage(format!("the end of the protection of {name:?} has passed or is out of range; check `until`"));
    end.map(jiff::Timestamp::as_millisecond).ok_or_else(invalid)
}
