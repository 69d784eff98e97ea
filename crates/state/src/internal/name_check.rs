//! Finds out whether the name in a new protection matches anything in a cluster.

use std::time::Duration;

use futures::StreamExt;
use serde::Serialize;
use trimtab_events::names::{Naming, Pattern, PatternSet};
use trimtab_events::{Candidate, Evidence, LedgerCandidate, Scope};
use trimtab_target_api::internal::loading::scan_asleep;
use trimtab_target_api::internal::response_timeout;
use trimtab_target_api::{ALL_LEDGERS, Inventory, Item, Reads, TargetError};

/// A user waits for the result.
const TIME_LIMIT: Duration = Duration::from_secs(3);

/// The result of [`check_name`]. The result for several clusters is the least of theirs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(tag = "result", content = "cause", rename_all = "kebab-case")]
pub enum NameCheck {
    /// The name covers a resource.
    Matched,
    /// The result is unknown, for this cause.
    NotChecked(String),
    /// Everything that the name could cover was read.
    NoMatch,
}

impl NameCheck {
    /// Runs a check, and gives up after a few seconds.
    pub async fn within_time_limit(check: impl Future<Output = NameCheck>) -> NameCheck {
        let limit = response_timeout(TIME_LIMIT);
        let late = |_| NameCheck::NotChecked(format!("the cluster was not read within {} s", limit.as_secs()));
        tokio::time::timeout(limit, check).await.unwrap_or_else(late)
    }

    /// The message for the user who protected `subject`, unless it matched.
    pub fn warning(&self, subject: &str) -> Option<String> {
        match self {
            NameCheck::Matched => None,
            NameCheck::NotChecked(cause) => Some(format!(
                "{subject:?} was not checked against the cluster ({cause}); `trimtab plan` shows what it protects"
            )),
            NameCheck::NoMatch => Some(format!(
                "{subject:?} matches nothing in the cluster; the protection is stored, but check the spelling"
            )),
        }
    }
}

/// Scans the cluster until `subject` matches a resource, for at most a few seconds.
pub async fn check_name(inventory: &dyn Inventory, subject: &str) -> NameCheck {
    let search = async { search(inventory, &Pattern::parse_lenient(subject)).await.unwrap_or_else(not_checked) };
    NameCheck::within_time_limit(search).await
}

fn not_checked(cause: impl std::fmt::Display) -> NameCheck {
    NameCheck::NotChecked(cause.to_string())
}

async fn search(inventory: &dyn Inventory, pattern: &Pattern) -> Result<NameCheck, TargetError> {
    if pattern.names_ledgers() {
        return Ok(not_checked("finding a ledger takes a full scan"));
    }
    let set = match PatternSet::new(vec![(pattern.clone(), ())]) {
        Ok(set) => set,
        Err(e) => return Ok(not_checked(e)),
    };
    let (scope, aliases) = (Scope::default(), inventory.aliases());
    let covers = |subject: &str| !set.matching(subject, &aliases).is_empty();
    let reads = |topic: &LedgerCandidate| Reads {
        cursors: pattern.subscription().is_some() && covers(&topic.subject),
        ..Reads::default()
    };
    let mut shards = inventory.shards(&scope).await?;
    if inventory.has_bookies() {
        if shards == [ALL_LEDGERS] {
            return Ok(not_checked("this target reads ledgers, not topics"));
        }
        shards.retain(|shard| may_contain(shard, pattern.path()));
    } else {
        // Each shard is one stream.
        shards.retain(|shard| covers(&format!("{}{shard}", Naming::JetStream.scheme())));
    }
    let mut result = NameCheck::NoMatch;
    for shard in &shards {
        let mut items = scan_asleep(inventory, shard, &scope, &reads);
        while let Some(item) = items.next().await {
            let found = match item {
                Ok(Item::Candidate(found)) if covers(found.subject()) => check_subscription(&found, pattern),
                Ok(Item::Candidate(_) | Item::Surveyed(_)) => continue,
                Ok(Item::Problem(cause)) => not_checked(cause),
                Err(e) => {
                    result = result.min(not_checked(e));
                    break;
                }
            };
            result = result.min(found);
            if result == NameCheck::Matched {
                return Ok(result);
            }
        }
    }
    Ok(result)
}

/// False only for a Pulsar namespace that differs from the literal start of `path`.
fn may_contain(shard: &str, path: &str) -> bool {
    let is_literal = |segment: &&str| segment.chars().all(|c| c.is_alphanumeric() || "-_.".contains(c));
    let mut pairs = path.split('/').take_while(is_literal).zip(shard.split('/'));
    !shard.contains('/') || shard == "public/default" || pairs.all(|(wanted, found)| wanted == found)
}

fn check_subscription(candidate: &Candidate, pattern: &Pattern) -> NameCheck {
    let covers = |name: &str| pattern.covers_subscription(Some(name));
    let matched = match candidate {
        _ if pattern.subscription().is_none() => true,
        Candidate::Ledger(topic) => match &topic.cursors {
            Evidence::Present(cursors) => cursors.iter().any(|cursor| covers(&cursor.name)),
            Evidence::Absent => false,
            Evidence::Unknown(_) => return not_checked(format!("cannot read the subscriptions of {}", topic.subject)),
        },
        Candidate::Subscriber(log) => log.subscribers.iter().any(|subscriber| covers(&subscriber.name)),
        Candidate::Orphan(_) => false,
    };
    if matched { NameCheck::Matched } else { NameCheck::NoMatch }
}
