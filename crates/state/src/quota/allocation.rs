//! Divides a limit fairly among its members.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The fraction of the limit that an idle member keeps while others are busy.
pub(super) const IDLE_SHARE: f64 = 0.01;

/// The stored document that lists the quota of each member.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Allocation {
    pub(super) members: BTreeMap<String, Member>,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct Member {
    /// The member's fraction of the rate, from 0 to 1.
    pub(super) share: f64,
    /// The member's number of concurrent operations.
    #[serde(default)]
    pub(super) at_once: usize,
    /// The time of the last heartbeat, by the member's clock. Changes with every heartbeat.
    pub(super) at_ms: i64,
    #[serde(flatten)]
    pub(super) wants: Demand,
}

/// What a member could use.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Demand {
    /// A fraction of the rate.
    #[serde(default)]
    pub(super) wants: f64,
    /// A number of concurrent operations, or 0 if the member is idle.
    #[serde(default)]
    pub(super) wants_at_once: usize,
}

/// What a member may use.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Grant {
    pub(super) share: f64,
    pub(super) at_once: usize,
}

impl Allocation {
    /// Computes a member's next grant: its fair share of the rate and of `at_once` concurrent operations, as far as
    /// other members do not hold them.
    pub(super) fn next_grant(&self, member: &str, wants: Demand, at_once: usize) -> Grant {
        let others = || self.members.iter().filter(|(name, _)| *name != member).map(|(_, other)| other);
        let taken: f64 = others().map(|other| other.share).sum();
        let taken_at_once = others().fold(0_usize, |sum, other| sum.saturating_add(other.at_once));
        let mut all = self.members.clone();
        all.entry(member.to_owned()).or_insert(Member { share: 0.0, at_once: 0, at_ms: 0, wants }).wants = wants;
        Grant {
            share: fair_rate(&all, wants.wants).min((1.0 - taken).max(0.0)),
            at_once: fair_concurrency(&all, member, at_once).min(at_once.saturating_sub(taken_at_once)),
        }
    }
}

/// The max-min fair share of the rate. A member that wants less than an equal share gets what it wants, and the others
/// split the rest equally.
fn fair_rate(all: &BTreeMap<String, Member>, mine: f64) -> f64 {
    let mut left = all.len() as f64;
    let idle_share = IDLE_SHARE.min(0.5 / left);
    let bounded = |wants: f64| wants.clamp(idle_share, 1.0);
    let mut wants: Vec<f64> = all.values().map(|member| bounded(member.wants.wants)).collect();
    wants.sort_by(f64::total_cmp);
    let (count, mut rest) = (left, 1.0);
    for want in wants {
        let even = rest / left;
        if want > even {
            return bounded(mine).min(even);
        }
        (rest, left) = (rest - want, left - 1.0);
    }
    bounded(mine) + rest.max(0.0) / count
}

/// The fair number of concurrent operations. First each member gets one while they last, with priority for busy members
/// and then for those that already have one. Next, demand is met in turns. The rest is split equally.
fn fair_concurrency(all: &BTreeMap<String, Member>, mine: &str, at_once: usize) -> usize {
    let mut order: Vec<(&String, &Member)> = all.iter().collect();
    order.sort_by_key(|(name, member)| (member.wants.wants_at_once == 0, member.at_once == 0, *name));
    let mut given: Vec<usize> = vec![0; order.len()];
    let mut left = at_once;
    for given in given.iter_mut().take(left) {
        (*given, left) = (1, left - 1);
    }
    loop {
        let before = left;
        for (given, (_, member)) in given.iter_mut().zip(&order) {
            if left > 0 && *given < member.wants.wants_at_once {
                (*given, left) = (*given + 1, left - 1);
            }
        }
        if left == before {
            break;
        }
    }
    let (each, over) = (left / order.len().max(1), left % order.len().max(1));
    let at = order.iter().position(|(name, _)| *name == mine);
    at.map_or(0, |at| given[at] + each + usize::from(at < over))
}
