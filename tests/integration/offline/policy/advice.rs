//! The commands that secure a hold. `targets::standalone::extended` runs them with the real `pulsar-admin`.

use std::process::Command;
use std::sync::Arc;

use trimtab_events::internal::load::{Basis, Inactivity, LoadFacts, LoadPolicies, NamespaceFacts, OwnPolicies, Quota};
use trimtab_events::{CursorKind, LastLedger, LedgerCandidate, Retention};
use trimtab_policy::internal::load::advice::{Advice, describe};
use trimtab_policy::internal::load::threats;
use trimtab_policy::{Policy, PolicyConfig};

use super::cases::{cursors, ledger, topic};
use super::context;
use super::generators::{DAY, NOW};

/// No policies, all policies off, or all policies removing data.
fn level(removes: Option<bool>) -> LoadPolicies {
    let quota = removes.map(|removes| if removes { Quota::EvictsAbove(1) } else { Quota::Keeps });
    LoadPolicies {
        retention: removes.map(|removes| Retention { minutes: if removes { 5 } else { -1 }, mib: -1 }),
        ttl_s: removes.map(i64::from),
        subscription_expiration_minutes: removes.map(i64::from),
        size_quota: quota,
        age_quota: quota,
        inactivity: removes
            .map(|removes| if removes { Inactivity::CaughtUp { after_s: 1 } } else { Inactivity::Keeps }),
        ..LoadPolicies::default()
    }
}

fn facts(levels: [Option<bool>; 4]) -> LoadFacts {
    let [broker, policies, local, global] = levels.map(level);
    let (name, cluster) = ("t/n".to_owned(), Some("east".to_owned()));
    let namespace = NamespaceFacts { name, cluster, release: Some((5, 0)), basis: Basis::Read, broker, policies };
    LoadFacts { namespace: Arc::new(namespace), own: Some(OwnPolicies { local, global, ..OwnPolicies::default() }) }
}

fn subscribed_topic() -> LedgerCandidate {
    let last = LastLedger::Closed { entries: 1, bytes: 1, closed_ms: NOW };
    LedgerCandidate {
        cursors: cursors(&[("s", CursorKind::Subscription, 1, 0)]),
        ..topic(&[ledger(1, 5, 5, DAY)], last)
    }
}

fn hold(name: &str) -> Policy {
    Policy::new(PolicyConfig { protect: vec![name.to_owned()], ..PolicyConfig::default() }, "test").unwrap()
}

fn advise(topic: &LedgerCandidate, facts: &LoadFacts, policy: &Policy) -> Advice {
    Advice::of(describe(topic, facts, policy, &context(NOW)).as_slice()).unwrap_or_default()
}

fn follow(commands: &[String], facts: &mut LoadFacts) {
    let off = level(Some(false));
    for command in commands {
        let (words, own) = (Vec::from_iter(command.split(' ')), facts.own.as_mut().unwrap());
        let level = match words[1] {
            "namespaces" => &mut Arc::make_mut(&mut facts.namespace).policies,
            _ if words.contains(&"--global") => &mut own.global,
            _ => &mut own.local,
        };
        match words[2] {
            "set-retention" => level.retention = off.retention,
            "set-message-ttl" => level.ttl_s = off.ttl_s,
            "set-subscription-expiration-time" => level.subscription_expiration_minutes = Some(0),
            "set-backlog-quota" if words.contains(&"message_age") => level.age_quota = off.age_quota,
            "set-backlog-quota" => level.size_quota = off.size_quota,
            "set-inactive-topic-policies" => level.inactivity = off.inactivity,
            other => assert_eq!(other, "lookup"),
        }
    }
}

#[test]
fn following_the_commands_leaves_no_threat() {
    let (topic, mut narrowed) = (subscribed_topic(), 0);
    for policy in ["t/n", "t/n/x", "t/n/x?subscription=s"].map(hold) {
        for case in 0..81 {
            let before = facts([1, 3, 9, 27].map(|digit| [None, Some(false), Some(true)][case / digit % 3]));
            let (advice, mut after) = (advise(&topic, &before, &policy), before.clone());
            let is_secured = |facts: &LoadFacts| threats(&topic, facts, &policy, &context(NOW)).is_empty();
            assert_eq!(is_secured(&before), advice == Advice::default());
            follow(&advice.namespace_commands, &mut after);
            follow(&advice.topic_commands, &mut after);
            assert!(is_secured(&after), "{before:?} {advice:?}");
            if !advice.narrowing_commands.is_empty() {
                follow(&advice.narrowing_commands, &mut after);
                assert!(is_secured(&LoadFacts { own: after.own, ..before }), "{advice:?}");
                narrowed += 1;
            }
        }
    }
    assert!(narrowed > 0);
}

#[test]
fn namespace_comes_first_and_a_replicated_one_is_never_woken() {
    let groups = |facts: &LoadFacts| {
        let script = advise(&subscribed_topic(), facts, &hold("t/n/x")).script();
        let mut groups =
            Vec::from_iter(script.iter().filter_map(|line| line.strip_prefix("pulsar-admin ")?.split(' ').next()));
        groups.dedup();
        groups.join(" ")
    };
    for local in [None, Some(true)] {
        let mut facts = facts([Some(true), None, local, None]);
        assert_eq!(groups(&facts), "namespaces topics topicPolicies");
        Arc::make_mut(&mut facts.namespace).policies.clusters = vec!["east".to_owned(), "west".to_owned()];
        assert_eq!(groups(&facts), "namespaces");
    }
}

#[test]
fn shell_reads_the_name_of_the_partitioned_topic() {
    for name in
        ["a b", "it's", "$HOME;*\\!", "two\nlines\u{1b}", "größe"].map(|name| format!("persistent://t/n/{name}"))
    {
        let topic = LedgerCandidate { subject: format!("{name}-partition-1"), ..subscribed_topic() };
        let command = advise(&topic, &facts([Some(true); 4]), &hold("t/n")).topic_commands.pop().unwrap();
        let words = Command::new("bash").args(["-c", &format!("printf '|%s' {command}")]).output().unwrap().stdout;
        assert!(words.ends_with(format!("|--global|{name}").as_bytes()), "{command}");
    }
}

#[test]
fn hold_on_the_deduplication_cursor_cannot_be_secured() {
    let topic =
        LedgerCandidate { cursors: cursors(&[("pulsar.dedup", CursorKind::Dedup, 1, 0)]), ..subscribed_topic() };
    let advice = |suffix| advise(&topic, &facts([Some(false); 4]), &hold(&format!("{}{suffix}", topic.subject)));
    assert!(advice("?subscription=pulsar.dedup").notes.concat().contains("protect the topic instead"));
    assert_eq!(advice(""), Advice::default());
}
