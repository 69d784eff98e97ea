//! The load rules against their independent check, and what secures a hold.

use std::sync::Arc;

use proptest::option::weighted;
use proptest::prelude::*;
use proptest::sample::select;
use trimtab_events::LedgerCandidate;
use trimtab_events::internal::load::{
    Basis, Inactivity, LOAD_EFFECTS, LoadFacts, LoadPolicies, NamespaceFacts, OwnPolicies, Quota, WakeFacts,
};
use trimtab_policy::internal::load::{admit, check_load, threats};
use trimtab_policy::{Policy, PolicyConfig, decide};

use super::generators::{NOW, candidates, spec};
use super::{context, policy, rule, unprotected};

fn level() -> impl Strategy<Value = LoadPolicies> {
    let quota = || weighted(0.15, select(vec![Quota::Keeps, Quota::EvictsAbove(1), Quota::EvictsAbove(5_000_000)]));
    let time = || weighted(0.2, select(vec![0, 60, 5_000_000]));
    let inactivity = weighted(0.15, select(vec![Inactivity::Keeps, Inactivity::CaughtUp { after_s: 5 }]));
    (time(), time(), quota(), quota(), inactivity).prop_map(|(ttl_s, minutes, size_quota, age_quota, inactivity)| {
        let subscription_expiration_minutes = minutes;
        LoadPolicies { ttl_s, subscription_expiration_minutes, size_quota, age_quota, inactivity, ..Default::default() }
    })
}

fn levels() -> impl Strategy<Value = [LoadPolicies; 4]> {
    [level(), level(), level(), level()]
}

pub fn facts(
    topic: &LedgerCandidate,
    [broker, mut policies, local, global]: [LoadPolicies; 4],
) -> (WakeFacts, OwnPolicies) {
    policies.retention = topic.policies.present().map(|policies| policies.retention.value);
    let namespace =
        NamespaceFacts { name: "t/ns".into(), cluster: None, release: None, basis: Basis::Read, broker, policies };
    let wake = WakeFacts {
        namespace: Arc::new(namespace),
        is_awake: true,
        can_release: true,
        reader_risk: None,
        preloads: None,
        topics: None,
    };
    (wake, OwnPolicies { local, global, ..OwnPolicies::default() })
}

fn holding_first_cursor(topic: &LedgerCandidate) -> Policy {
    let first = topic.cursors.present().into_iter().flatten().take(1);
    let protect = first.map(|cursor| format!("{}?subscription={}", topic.subject, cursor.name)).collect();
    Policy::new(PolicyConfig { protect, ..unprotected() }, "test").unwrap()
}

properties! {
    #[test]
    fn check_accepts_every_admitted_action(topic in candidates(), levels in levels(), spec in spec()) {
        let (wake, own) = facts(&topic, levels);
        for policy in [policy(vec![]), policy(vec![rule(&spec)]), holding_first_cursor(&topic)] {
            let mut decision = decide(&topic, &policy, &context(NOW));
            admit(&mut decision, &topic, &wake, None, Some(&own), &policy, &context(NOW));
            if decision.verdict.acts() {
                prop_assert_eq!(check_load(&decision, &topic, &wake, Some(&own), &policy, NOW), Ok(()));
            }
        }
    }

    #[test]
    fn check_refuses_an_unlisted_or_protected_deletion(topic in candidates()) {
        let expiring = LoadPolicies { subscription_expiration_minutes: Some(1), ..Default::default() };
        let (wake, own) = facts(&topic, [expiring, Default::default(), Default::default(), Default::default()]);
        let (free, held) = (policy(vec![]), holding_first_cursor(&topic));
        let mut decision = decide(&topic, &free, &context(NOW));
        admit(&mut decision, &topic, &wake, None, Some(&own), &free, &context(NOW));
        if decision.verdict.acts() && topic.cursors.present().and_then(|all| all.first()).is_some_and(|c| c.kind.expires()) {
            prop_assert!(check_load(&decision, &topic, &wake, Some(&own), &held, NOW).is_err());
            decision.reasons.retain(|reason| reason.rule != LOAD_EFFECTS);
            prop_assert!(check_load(&decision, &topic, &wake, Some(&own), &free, NOW).is_err());
        }
    }

    #[test]
    fn secured_hold_blocks_no_load(topic in candidates(), levels in levels()) {
        let ((wake, own), held) = (facts(&topic, levels), holding_first_cursor(&topic));
        let all = LoadFacts { namespace: wake.namespace.clone(), own: Some(own.clone()) };
        let decision = decide(&topic, &held, &context(NOW));
        if decision.verdict.acts() && threats(&topic, &all, &held, &context(NOW)).is_empty() {
            let [with, without] = [held, policy(vec![])].map(|policy| {
                let mut decision = decision.clone();
                admit(&mut decision, &topic, &wake, None, Some(&own), &policy, &context(NOW));
                decision.verdict
            });
            prop_assert_eq!(with, without);
        }
    }
}
