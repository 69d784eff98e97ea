//! Deletes and restores unreferenced ledgers. Each change is one ZooKeeper transaction, conditional on what was read.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use futures::future::{BoxFuture, FutureExt};
use serde::{Deserialize, Serialize};
use trimtab_events::internal::units::show_seconds;
use trimtab_events::{Candidate, Decision, OrphanCandidate, Verdict};

use super::guards::{conditions, first_changed, is_referenced};
use super::inventory::{LedgerInventory, now_ms};
use super::topology::owner_for_unguarded_deletion;
use crate::outgoing::Checked;
use crate::stores::cluster_identity;
use crate::zk::Zk;
use crate::zk_writes::{Access, Answer, DELETE, Write};
use crate::{Act, Effect, Permit, Record, Skipped, Undo};
use trimtab_target_api::internal::last_check::has_refused;
use trimtab_target_api::{Class, Finding, Result, TargetError, ZK_RIGHTS};

/// Deletes unreferenced ledgers.
pub struct LedgerAct {
    inventory: Arc<LedgerInventory>,
}

/// The data needed to restore a ledger. It is written to the audit log before the deletion.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct SavedLedger {
    /// The identity of the ledger's cluster.
    cluster: String,
    /// The path of the ledger's node.
    path: String,
    /// The node's value, base64.
    metadata: String,
    /// The node version that is deleted.
    version: i32,
    /// The node's ACL.
    access: Vec<Access>,
    /// A lower bound for the time of the deletion, in milliseconds since the Unix epoch.
    at_ms: i64,
}

fn skipped(rule: &'static str, message: impl Into<String>) -> Result<Effect> {
    let skipped = Skipped { rule, says: message.into(), alive: false };
    Ok(Effect { skipped: Some(skipped), ..Effect::default() })
}

/// ZooKeeper's open ACL. It is safe for a node that is created and deleted in the same transaction.
fn open_acl() -> Vec<Access> {
    vec![Access { permissions: 31, scheme: "world".to_owned(), id: "anyone".to_owned() }]
}

impl LedgerAct {
    /// Creates an action that uses the inventory's revalidation connections.
    pub fn new(inventory: Arc<LedgerInventory>) -> LedgerAct {
        LedgerAct { inventory }
    }

    /// The store that holds the ledger metadata.
    fn zk(&self) -> Result<&Zk> {
        self.inventory.revalidation.zookeeper(self.inventory.root())
    }

    /// Includes a separate BookKeeper store, so that an undo cannot write to a different one.
    async fn identity(&self) -> Result<String> {
        let stores = &self.inventory.revalidation;
        let mut identity = cluster_identity(stores.local()).await?;
        if stores.separate_bookkeeper().is_some()
            && let Some(root) = stores.stat(self.inventory.root()).await?
        {
            identity += &format!(", bookkeeper {:x}@{}", root.created_zxid, root.created_ms);
        }
        Ok(identity)
    }

    /// Deletes a ledger whose owner is in another store. The owner is read before and after the deletion.
    async fn delete_unguarded(
        &self,
        ledger: &OrphanCandidate,
        topic: &str,
        saved: &SavedLedger,
        value: &[u8],
        permit: &Permit,
    ) -> Result<Answer> {
        let local = self.inventory.revalidation.local();
        if let Some(path) = first_changed(local, &ledger.guards).await? {
            return Ok(Answer::Refused { path: path.to_owned(), why: "its version changed".to_owned() });
        }
        let answer = self
            .zk()?
            .commit(&[Write::Delete { path: &saved.path, version: saved.version }], Checked::change(permit))
            .await;
        // After an error the ledger may be gone too.
        if has_refused(permit) || matches!(answer, Ok(Answer::Refused { .. })) {
            return answer;
        }
        let cause = match is_referenced(local, topic, ledger.ledger).await {
            Ok(false) => return answer,
            Ok(true) => format!("{topic} references the ledger again"),
            Err(e) => e.to_string(),
        };
        let failed = |why: String| format!("cannot restore the ledger ({why}); run `trimtab undo` now");
        let next = match self.restore(saved, value, Checked::No).await {
            Ok(Answer::Done) => "the ledger's metadata was restored; read the ledger to check its data".to_owned(),
            Ok(Answer::Refused { why, .. }) => failed(why),
            Err(e) => failed(e.to_string()),
        };
        Err(TargetError::new(Class::Refused, format!("deleting {}", ledger.subject), format!("{cause}; {next}")))
    }

    async fn restore(&self, saved: &SavedLedger, value: &[u8], checked: Checked<'_>) -> Result<Answer> {
        self.create_parents(&saved.path).await?;
        self.zk()?.commit(&[Write::Create { path: &saved.path, value, access: &saved.access }], checked).await
    }

    async fn delete(
        &self,
        decision: &Decision,
        ledger: &OrphanCandidate,
        record: &dyn Record,
        permit: &Permit,
    ) -> Result<Effect> {
        let Some(decided) = decision.orphan.as_ref().filter(|_| decision.verdict == Verdict::DeleteOrphan) else {
            let why = format!("action {} does not apply to ledgers", decision.verdict);
            return Err(TargetError::new(Class::Bug, format!("executing an action on {}", decision.subject), why));
        };
        let path = &ledger.path;
        let (Some((value, stat)), Some(access)) = (self.zk()?.get_synced(path).await?, self.zk()?.access(path).await?)
        else {
            return skipped("gone", "the ledger no longer exists");
        };
        if stat.seen() != ledger.seen || BASE64.encode(&value) != ledger.metadata {
            return skipped("changed", format!("{path} changed after it was revalidated"));
        }
        let saved = SavedLedger {
            cluster: self.identity().await?,
            path: path.clone(),
            metadata: ledger.metadata.clone(),
            version: stat.version,
            access,
            at_ms: now_ms(),
        };
        let evidence = serde_json::json!({ "ledger": saved });
        record.record(evidence).await?;
        let stores = &self.inventory.revalidation;
        stores.check_migration().await?;
        let answer = if stores.separate_bookkeeper().is_some() {
            let Some(topic) = owner_for_unguarded_deletion(ledger) else {
                return skipped(OrphanCandidate::SEPARATE_STORE, "no transaction can check the ledger's owner");
            };
            self.delete_unguarded(ledger, topic, &saved, &value, permit).await?
        } else {
            let open_acl = open_acl();
            let Some(mut writes) = conditions(stores.local(), &ledger.guards, &open_acl).await? else {
                return skipped("unknown", "the state of a node that may reference the ledger is unknown");
            };
            writes.push(Write::Delete { path, version: stat.version });
            stores.local().commit(&writes, Checked::change(permit)).await?
        };
        match answer {
            Answer::Done => Ok(Effect {
                notes: vec![format!(
                    "the ledger's metadata was deleted; bookies drop its data within {}, possibly at once, \
                         and until then `trimtab undo {}` restores it; disk space is freed later, when the bookies \
                         compact their entry logs",
                    show_seconds(decided.collected_within_s),
                    decision.id
                )],
                ..Effect::default()
            }),
            Answer::Refused { path: refused, why } if refused == *path => {
                skipped("changed", format!("{path} changed just before the deletion: {why}"))
            }
            Answer::Refused { path, why } => {
                skipped("changed", format!("{path} may reference the ledger and changed after it was read: {why}"))
            }
        }
    }

    async fn undo_deletion(&self, undo: &Undo, permit: &Permit) -> Result<Effect> {
        let subject = &undo.decision.subject;
        let error = |why: String| TargetError::new(Class::Invalid, format!("restoring {subject}"), why);
        let saved = undo.evidence.iter().rev().find_map(|evidence| evidence.get("ledger"));
        let saved = saved.ok_or_else(|| error("the audit log does not contain the ledger's metadata".to_owned()))?;
        let saved: SavedLedger = serde_json::from_value(saved.clone()).map_err(|e| error(e.to_string()))?;
        let value = BASE64.decode(&saved.metadata).map_err(|e| error(e.to_string()))?;
        let cluster = self.identity().await?;
        if cluster != saved.cluster {
            return Err(error(format!(
                "the ledger belonged to cluster {:?}, but this is cluster {cluster:?}",
                saved.cluster
            )));
        }
        if !saved.path.starts_with(&format!("{}/", self.inventory.root())) {
            return Err(error(format!("{} is outside the ledger root {}", saved.path, self.inventory.root())));
        }
        if self.zk()?.get_synced(&saved.path).await?.is_some() {
            return skipped("there", format!("{} already exists", saved.path));
        }
        let within_s = undo.decision.orphan.as_ref().map_or(0, |orphan| orphan.collected_within_s);
        let elapsed_s = now_ms().saturating_sub(saved.at_ms) / 1000;
        if elapsed_s >= within_s {
            return skipped(
                "collected",
                format!(
                    "the ledger was deleted {} ago and bookies drop its data within {}; \
                         restoring metadata without data would create an unreadable ledger",
                    show_seconds(elapsed_s),
                    show_seconds(within_s)
                ),
            );
        }
        self.inventory.revalidation.check_migration().await?;
        if let Answer::Refused { path, why } = self.restore(&saved, &value, Checked::change(permit)).await? {
            return skipped("changed", format!("cannot create {path}: {why}"));
        }
        match self.zk()?.get_synced(&saved.path).await? {
            Some((now, _)) if now == value => Ok(Effect {
                notes: vec![format!(
                    "the ledger's metadata was restored after {}; a bookie that ran garbage \
                         collection in that time has lost its copy, so read the ledger to check its data",
                    show_seconds(elapsed_s)
                )],
                ..Effect::default()
            }),
            _ => Err(error("the restored metadata differs from the saved metadata".to_owned())),
        }
    }

    /// Recreates missing parent nodes. BookKeeper removes them when they become empty.
    async fn create_parents(&self, path: &str) -> Result<()> {
        let root = self.inventory.root();
        let access = self.zk()?.access(root).await?.unwrap_or_else(open_acl);
        let below = &path[root.len() + 1..];
        for (at, _) in below.match_indices('/') {
            let parent = &path[..root.len() + 1 + at];
            if self.zk()?.get_synced(parent).await?.is_none() {
                // A refusal is ignored, because another client may create the node at the same time.
                self.zk()?.commit(&[Write::Create { path: parent, value: &[], access: &access }], Checked::No).await?;
            }
        }
        Ok(())
    }
}

/// A transaction leaves no partial state, so no cleanup is needed after a crash.
impl Act for LedgerAct {
    fn examine(&self) -> BoxFuture<'_, Vec<Finding>> {
        async move {
            let (name, root) = ("right to delete ledgers", self.inventory.root());
            let access = async { self.zk()?.access(root).await };
            vec![match access.await {
                Ok(Some(access)) if access.iter().any(|one| one.id == "anyone" && one.permissions & DELETE != 0) => {
                    Finding::good(name, format!("the ACL of {root} allows any client to delete"))
                }
                Ok(_) => Finding::doubtful(
                    name,
                    format!("{root} has a restrictive ACL"),
                    "only the first deletion can show whether trimtab has the permission; a denied deletion \
                         changes nothing",
                ),
                Err(e) => Finding::failed(name, &e, ZK_RIGHTS),
            }]
        }
        .boxed()
    }

    fn act<'a>(
        &'a self,
        decision: &'a Decision,
        seen: &'a Candidate,
        record: &'a dyn Record,
        permit: &'a Permit,
    ) -> BoxFuture<'a, Result<Effect>> {
        async move {
            let Candidate::Orphan(ledger) = seen else {
                let why = "the candidate is not a ledger";
                return Err(TargetError::new(Class::Bug, format!("executing an action on {}", decision.subject), why));
            };
            self.delete(decision, ledger, record, permit).await
        }
        .boxed()
    }

    fn undo<'a>(
        &'a self,
        undo: &'a Undo,
        _record: &'a dyn Record,
        permit: &'a Permit,
    ) -> BoxFuture<'a, Result<Effect>> {
        match undo.decision.verdict {
            Verdict::DeleteOrphan => self.undo_deletion(undo, permit).boxed(),
            _ => futures::future::err(undo.impossible()).boxed(),
        }
    }
}
