//! Tests of the topic rules: equivalence with a naive reference implementation, the properties that make a deletion
//! safe, and states reported from production clusters.

/// `proptest!` with few cases, and a module `soak` that has the same properties with many.
macro_rules! properties {
    ($($properties:tt)*) => {
        proptest::proptest! {
            #![proptest_config(crate::policy::config(500))]
            $($properties)*
        }

        mod soak {
            use super::*;

            proptest::proptest! {
                #![proptest_config(crate::policy::config(10_000))]
                $($properties)*
            }
        }
    };
}

mod advice;
mod cases;
mod checked;
mod due;
mod generators;
mod loads;
mod positions;
mod properties;
mod reference;
mod rule_sets;
mod unknown_last;

use proptest::test_runner::{Config, FileFailurePersistence};
use trimtab_events::{Decision, LedgerCandidate, ScanRef};
use trimtab_policy::{Context, Policy, PolicyConfig, Rule, decide};

use reference::RuleSpec;

/// The proptest configuration of every property.
fn config(cases: u32) -> Config {
    let regressions = concat!(env!("CARGO_MANIFEST_DIR"), "/integration/offline/policy/regressions.txt");
    Config {
        cases,
        failure_persistence: Some(Box::new(FileFailurePersistence::Direct(regressions))),
        ..Config::default()
    }
}

fn context(now_ms: i64) -> Context<'static> {
    Context { scan: ScanRef { id: uuid::Uuid::nil(), fence: 0 }, target: "pulsar", now_ms }
}

fn policy(rules: Vec<Rule>) -> Policy {
    Policy::new(PolicyConfig { rules, ..unprotected() }, "test").unwrap()
}

/// A policy without the default protection globs, which take longer to compile than 10,000 decisions.
fn unprotected() -> PolicyConfig {
    PolicyConfig { protect: Vec::new(), ..PolicyConfig::default() }
}

fn decide_with_rules(topic: &LedgerCandidate, rules: Vec<Rule>, now_ms: i64) -> Decision {
    decide(topic, &policy(rules), &context(now_ms))
}

fn rule(spec: &RuleSpec) -> Rule {
    use trimtab_policy::Action::{Keep, Reclaim, Report};
    Rule {
        action: if spec.keep {
            Keep
        } else if spec.report {
            Report
        } else {
            Reclaim
        },
        retention_s: spec.retention_s,
        retention_bytes: spec.retention_bytes,
        ttl_s: spec.ttl_s,
        overrides: spec.overrides,
        min_reclaim_bytes: spec.min_reclaim_bytes,
        ..Rule::default()
    }
}

/// Returns the sorted IDs of all ledgers that a decision would delete from BookKeeper.
fn freed_ledgers(decision: &Decision) -> Vec<i64> {
    if !decision.verdict.acts() {
        return Vec::new();
    }
    let mut all = [decision.ledgers.as_slice(), &decision.offloaded_copies].concat();
    all.sort_unstable();
    all
}

/// Whether `less` frees only ledgers that `more` also frees.
fn frees_no_more(less: &Decision, more: &Decision) -> bool {
    let most = freed_ledgers(more);
    freed_ledgers(less).iter().all(|id| most.contains(id))
}
