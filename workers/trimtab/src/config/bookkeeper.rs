//! Settings for orphan ledgers.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trimtab_policy::OrphanRules;
use trimtab_runtime::internal::systems::{BOOKKEEPER, Profile};
use trimtab_runtime::values::field;
use trimtab_state::sightings::KEPT;
use trimtab_targets::bookkeeper::ExternalRoots;

use super::bookie_http::BookieHttpConfig;
use super::schema;
use super::sections::Section;
use super::types::InputPath;
use super::validate::Invalid;

/// The `[bookkeeper]` section. The metadata address and the ledger root are in `[pulsar]`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct BookkeeperSettings {
    /// Name of the target in events and the audit log. Must differ from `pulsar.name`. Rules for `pulsar.name` also
    /// apply to this target.
    pub(crate) name: String,
    /// Minimum age of an orphan ledger. A younger ledger may still be in the process of being created.
    #[serde(with = "field::duration")]
    #[schemars(with = "schema::Duration")]
    pub(crate) min_age: Duration,
    /// Number of scans that must observe a ledger unreferenced and unchanged before it is deleted, from 2 to 8.
    pub(crate) sightings: u32,
    /// Minimum time between the first observation of an unreferenced ledger and its deletion.
    #[serde(with = "field::duration")]
    #[schemars(with = "schema::Duration")]
    pub(crate) grace: Duration,
    /// Also delete the ledgers of topics that no longer exist; otherwise they are only reported. To verify that the
    /// topic is absent, the deleting transaction creates and deletes its node, so clients that watch for new topics may
    /// see it briefly.
    pub(crate) absent_topics: bool,
    /// The bookies' `gcWaitTime`: the longest time that a ledger's data outlives its metadata.
    #[serde(with = "field::duration")]
    #[schemars(with = "schema::Duration")]
    pub(crate) gc_wait: Duration,
    /// Root paths of the DistributedLog namespaces that use the same BookKeeper.
    pub(crate) distributed_logs: Vec<String>,
    /// The `zk_prefix` of a Hedwig installation that uses the same BookKeeper.
    pub(crate) hedwig: String,
    /// Declares that no other Pulsar cluster uses this BookKeeper, and disables the checks for a shared one.
    pub(crate) exclusive: bool,
    /// Access to the HTTP API of bookies, for `trimtab disk` and `trimtab doctor`. Requests carry no token, follow no
    /// redirect and use no proxy.
    pub(crate) http: BookieHttpConfig,
}

impl Default for BookkeeperSettings {
    fn default() -> Self {
        let (rules, others) = (OrphanRules::default(), ExternalRoots::default());
        let seconds = |s: i64| Duration::from_secs(s.unsigned_abs());
        BookkeeperSettings {
            name: "bookkeeper".to_owned(),
            min_age: seconds(rules.min_age_s),
            sightings: rules.sightings,
            grace: seconds(rules.grace_s),
            absent_topics: rules.absent_topics,
            gc_wait: seconds(rules.gc_wait_s),
            distributed_logs: others.distributed_logs,
            hedwig: others.hedwig,
            exclusive: false,
            http: BookieHttpConfig::default(),
        }
    }
}

impl Section for BookkeeperSettings {
    fn system(&self) -> &'static Profile {
        BOOKKEEPER
    }

    fn name(&self) -> &str {
        &self.name
    }

    fn address(&self) -> Option<&str> {
        None
    }

    fn secret_files(&self) -> Vec<(&'static str, &Option<InputPath>)> {
        vec![("bookkeeper.http.key_file", &self.http.key_file)]
    }

    fn check(&self) -> Result<(), Invalid> {
        if !(2..=KEPT as u32).contains(&self.sightings) {
            let why = format!("bookkeeper.sightings is {}; set a number from 2 to {KEPT}", self.sightings);
            return Err(Invalid::at("bookkeeper.sightings", why));
        }
        self.http.check()
    }
}
