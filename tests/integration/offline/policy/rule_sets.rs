//! Matching rules as a set gives the results of trying `globset` on each rule in turn.

use globset::GlobBuilder;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use trimtab_events::internal::glob::{GlobIndex, Matcher};
use trimtab_events::internal::matching_subscriptions;
use trimtab_events::names::{Pattern, PatternSet};
use trimtab_policy::{Policy, PolicyConfig, Rule};

const GLOB_PARTS: &[&str] = &[
    "a",
    "a",
    "b",
    "ü",
    "/",
    "/",
    "*",
    "*",
    "?",
    "**",
    "/**",
    "**/",
    "{a,b/}",
    "{a,}",
    "{*a,?}",
    "{**/a,b*}",
    "{a,{b,/}}",
    "[ab]",
    "[!a]",
    "[]{]",
    "[a-c-]",
    "[^*b-z]",
    "[*-a]",
    "[b-a]",
    "{[,a],b}",
    "/**/",
    r"\*",
    r"\a",
    ",",
    "]",
    "}",
];

const SPELLINGS: &[&str] = &["a", "%61", "\n", r"\n"];

fn text(parts: &'static [&'static str]) -> impl Strategy<Value = String> {
    vec(select(parts), 1..6).prop_map(|parts| parts.concat())
}

fn names() -> impl Strategy<Value = Vec<String>> {
    vec(text(&["a", "a", "a", "b", "b", "/", "/", "ü", "*", "\n"]), 30)
}

fn reference(glob: &str, has_segments: bool) -> Option<globset::GlobMatcher> {
    Some(GlobBuilder::new(glob).literal_separator(has_segments).build().ok()?.compile_matcher())
}

fn policy_of(rules: &[Rule]) -> Policy {
    Policy::new(PolicyConfig { rules: rules.to_vec(), protect: Vec::new(), ..PolicyConfig::default() }, "").unwrap()
}

properties! {
    #[test]
    fn index_finds_every_matching_glob(globs in vec(text(GLOB_PARTS), 6), names in names(), has_segments: bool) {
        let compile = |at: usize| Some((Matcher::new(&globs[at], has_segments).ok()?, at));
        let index: GlobIndex = (0..globs.len()).filter_map(compile).collect();
        for (at, glob) in globs.iter().enumerate() {
            let expected = reference(glob, has_segments);
            // The search for hidden rules looks globs up by their text.
            prop_assert_eq!(index.candidates(glob).any(|one| one.1 == at), expected.is_some(), "{}", glob);
            for name in &names {
                let found = index.candidates(name).any(|one| one.1 == at && one.0.is_match(name));
                prop_assert_eq!(found, expected.as_ref().is_some_and(|one| one.is_match(name)), "{} {:?}", glob, name);
            }
        }
    }

    #[test]
    fn every_pattern_and_the_first_rule_of_a_subscription_are_found(
        globs in vec(prop_oneof![4 => text(GLOB_PARTS), 1 => text(SPELLINGS)], 20),
        names in (names(), vec(text(SPELLINGS), 10)),
    ) {
        let pattern = |at: usize| (Pattern::parse_lenient("t/**").with_subscription(&globs[at]), at);
        let set = PatternSet::new((0..globs.len()).map(pattern).collect()).unwrap();
        let rule = |glob: &String| Rule { name: glob.clone(), subscriptions: vec![glob.clone()], ..Rule::default() };
        let (rules, matchers): (Vec<_>, Vec<_>) =
            globs.iter().filter_map(|glob| Some((rule(glob), reference(glob, true)?))).unzip();
        let (policy, topic) = (policy_of(&rules), "persistent://t/n/a");
        for name in names.0.iter().chain(&names.1).chain(&globs) {
            let found = Vec::from_iter(matching_subscriptions(&set, topic, &[], &[name]).iter().map(|one| one.1));
            let expected = set.entries().iter().filter(|one| one.0.covers_subscription(Some(name)));
            prop_assert_eq!(found, Vec::from_iter(expected.map(|one| one.1)), "{:?}", name);
            let first = matchers.iter().position(|glob| glob.is_match(name));
            prop_assert_eq!(policy.rule_for_subscriber("pulsar", topic, false, name), first.map(|at| &rules[at]));
        }
    }

    #[test]
    fn first_matching_rule_is_selected(lists in vec(vec(text(GLOB_PARTS), 0..4), 4), names in names()) {
        let (mut rules, mut matchers) = (Vec::new(), Vec::new());
        for (at, list) in lists.iter().enumerate() {
            let (topics, compiled): (Vec<_>, Vec<_>) =
                list.iter().filter_map(|glob| Some((glob.clone(), reference(glob, true)?))).unzip();
            rules.push(Rule { name: at.to_string(), topics, stale_after_s: Some(1), ..Rule::default() });
            matchers.push(compiled);
        }
        let policy = policy_of(&rules);
        for base in &names {
            let name = format!("{base}-partition-0");
            let subject = format!("persistent://{name}");
            let expected = matchers
                .iter()
                .position(|all| all.is_empty() || all.iter().any(|one| one.is_match(base) || one.is_match(&name)));
            prop_assert_eq!(policy.rule_for("pulsar", &subject, true), expected.map(|at| &rules[at]));
            prop_assert_eq!(policy.judges_subscribers("pulsar", &subject, true), expected.is_some());
        }
    }
}

#[test]
fn hidden_rules_are_named_by_their_number() {
    let globs = ["a/b/*", "c/**", "a/b/t*", "c/{d,e}/*", "x/y/z", "**", "x/*/*"];
    let rules = globs.map(|glob| Rule { topics: vec![glob.to_owned()], ..Rule::default() });
    let expected = [(3, 1), (4, 2), (7, 6)].map(|(hidden, by)| {
        format!("rule {hidden} is unreachable: rule {by} always matches first; move rule {hidden} above it")
    });
    assert_eq!(policy_of(&rules).lint(&[]), expected);
}
