//! Tests of paging and totals against a brute-force reference.

use std::cell::Cell;

use serde_json::{Value, json};
use trimtab_events::{PLAN_FORMAT, PlanTotals, STORAGE, STORAGE_AFTER_TRIM, Scope, subscriber_subject};
use uuid::Uuid;

use super::paging::MAX_SEARCHED;
use super::*;

thread_local! {
    pub(super) static STEPS: Cell<i32> = const { Cell::new(0) };
}

fn item(n: u64) -> Value {
    let subject = format!("persistent://tenant/ns{}/topic-{n:06}", n % 7);
    let (verdict, rule) =
        [("trim", "retention"), ("blocked", "cursor"), ("trim", "size"), ("start-clock", "clock")][(n % 4) as usize];
    // Many items have the same size.
    let bytes = n * 7919 % 10 * 100;
    let reasons = json!([{ "rule": rule, "says": "so", "inputs": {} }]);
    let mut item = json!({
        "kind": "topic", "subject": subject, "verdict": verdict, "ledgers": [n], "bytes": bytes, "reasons": reasons,
    });
    if verdict == "blocked" {
        item["holder"] =
            json!({ "cursor": "c", "position": { "ledger": 1, "entry": 1 }, "bytes": bytes, "since_ms": 1 });
    } else {
        item["decision"] = json!({
            "id": Uuid::from_u128(n.into()), "scan": { "id": Uuid::nil(), "fence": 0 }, "target": "t", "subject": subject,
            "verdict": verdict, "seen": { "version": 1, "created_zxid": 1, "modified_zxid": 1, "modified_ms": 1 }, "policy": "p",
            "ledgers": [n], "bytes": bytes, "reasons": reasons, "decided_ms": 1, "not_before_ms": 1, "expires_ms": 2,
        });
    }
    item
}

fn plan(directory: &Path, items: u64) -> PlanIndex {
    plan_of(&directory.join(format!("plan-{items}.index")), (0..items).map(item))
}

fn plan_of(path: &Path, items: impl Iterator<Item = Value>) -> PlanIndex {
    let head = Plan {
        format_version: PLAN_FORMAT.to_owned(),
        made_by: String::new(),
        target: "t".to_owned(),
        cluster: "c".to_owned(),
        scope: Scope::default(),
        policy: "p".to_owned(),
        now_ms: 1,
        expires_ms: 2,
        complete: true,
        totals: PlanTotals::default(),
        problems: Vec::new(),
        survey: None,
        items: Vec::new(),
    };
    let lines = items.map(|item| Ok(item.to_string()));
    PlanIndex::build(path, head, ScanRef { id: Uuid::nil(), fence: 0 }, lines).unwrap()
}

/// Every combination of some filter values.
fn filters() -> Vec<Filter> {
    let some = |text: &str| Some(text.to_owned());
    let mut all = Vec::new();
    for namespace in [None, some("tenant/ns3"), some("tenant/none")] {
        for verdict in [None, some("trim"), some("blocked"), some("keep")] {
            for reason in [None, some("retention"), some("cursor")] {
                for acts in [None, Some(true), Some(false)] {
                    let (namespace, verdict, reason) = (namespace.clone(), verdict.clone(), reason.clone());
                    all.push(Filter { namespace, verdict, reason, text: None, acts });
                }
            }
        }
    }
    all
}

/// The items that match a filter, found by brute force.
fn expected(items: u64, filter: &Filter) -> Vec<String> {
    let is =
        |conditions: &Option<String>, value: &str| conditions.as_ref().is_none_or(|conditions| conditions == value);
    let all: Vec<Value> = (0..items).map(item).collect();
    let mut kept: Vec<(i64, u64, &str)> = (0_u64..)
        .zip(&all)
        .filter(|(_, item)| {
            let subject = item["subject"].as_str().unwrap();
            let namespace = subject.strip_prefix("persistent://").unwrap().rsplit_once('/').unwrap().0;
            is(&filter.namespace, namespace)
                && is(&filter.verdict, item["verdict"].as_str().unwrap())
                && is(&filter.reason, item["reasons"][0]["rule"].as_str().unwrap())
                && filter.acts.is_none_or(|acts| acts == (item["verdict"] != "blocked"))
                && filter.text.as_ref().is_none_or(|text| subject.contains(text))
        })
        .map(|(n, item)| (-item["bytes"].as_i64().unwrap(), n, item["subject"].as_str().unwrap()))
        .collect();
    kept.sort_unstable();
    kept.into_iter().map(|(_, _, subject)| subject.to_owned()).collect()
}

fn subjects(page: &Page) -> Vec<String> {
    page.items.iter().map(|item| item.subject.clone()).collect()
}

#[test]
fn paging_returns_every_item_in_both_directions() {
    const ITEMS: u64 = 300;
    let directory = tempfile::tempdir().unwrap();
    let index = plan(directory.path(), ITEMS);
    let texts = filters().into_iter().take(9).map(|filter| Filter { text: Some("topic-00001".to_owned()), ..filter });
    for filter in filters().into_iter().chain(texts) {
        let expected = expected(ITEMS, &filter);
        let (mut forward, mut part) = (Vec::new(), PagePosition::First);
        loop {
            let page = index.page(&filter, part, 7).unwrap();
            forward.extend(subjects(&page));
            let Some(after) = page.after else { break };
            part = PagePosition::After(after);
        }
        assert_eq!(forward, expected, "{filter:?}");
        let (mut backward, mut part) = (Vec::new(), PagePosition::Last);
        loop {
            let page = index.page(&filter, part, 7).unwrap();
            backward.splice(0..0, subjects(&page));
            let Some(before) = page.before else { break };
            part = PagePosition::Before(before);
        }
        assert_eq!(backward, expected, "{filter:?}");
        if filter.text.is_none() {
            assert_eq!(index.sum(&filter).unwrap().items, expected.len() as u64, "{filter:?}");
        }
    }
    let acting = |item: &Value| item["verdict"] != "blocked";
    let bytes: i64 = (0..ITEMS).map(item).filter(acting).map(|item| item["bytes"].as_i64().unwrap()).sum();
    assert_eq!(index.summary.total.bytes, bytes);
    let sum = |sums: &[Totals]| sums.iter().map(|sum| sum.bytes).sum::<i64>();
    assert_eq!(sum(&index.summary.namespaces), bytes);
    assert_eq!(sum(&index.summary.verdicts), bytes);
    assert_eq!(sum(&index.summary.reasons), bytes);
}

/// The costs of the first page, two middle pages and the last page.
fn costs(index: &PlanIndex, filter: &Filter) -> Vec<i32> {
    // Between two items of the same size.
    let middle = PageCursor {
        sink: -500,
        id: index.categories.iter().map(|category| category.sum.items).sum::<u64>() as i64 / 2,
    };
    let cost = |part| {
        STEPS.with(|steps| steps.set(0));
        index.page(filter, part, 20).unwrap();
        index.sum(filter).unwrap();
        STEPS.with(Cell::get)
    };
    [PagePosition::First, PagePosition::After(middle), PagePosition::Before(middle), PagePosition::Last]
        .map(cost)
        .to_vec()
}

#[test]
fn page_cost_is_independent_of_position_and_plan_size() {
    let directory = tempfile::tempdir().unwrap();
    let (small, large) = (plan(directory.path(), 2_000), plan(directory.path(), 20_000));
    for filter in filters() {
        let (few, many) = (costs(&small, &filter), costs(&large, &filter));
        let most = few.iter().max().unwrap();
        let something = small.sum(&filter).unwrap().items > 0;
        assert!(few[0] > 0 || !something, "nothing was counted: {filter:?}");
        assert!(many.iter().all(|cost| *cost <= most + most / 10), "{filter:?}: {few:?}, ten times as large {many:?}");
    }
}

#[test]
fn move_frees_the_ledgers_of_an_excluded_trim() {
    let logical = |bytes: u64, code| {
        let mut totals = StorageTotals::default();
        totals.logical = Some(bytes).into();
        totals.to_reason(code)
    };
    let (mut trim, mut consume) = (item(0), item(4));
    (trim["ledgers"], trim["bytes"]) = (json!([1]), json!(100));
    (consume["ledgers"], consume["bytes"]) = (json!([1, 2, 3, 4]), json!(400));
    trim["reasons"] = json!([logical(100, STORAGE)]);
    consume["reasons"] = json!([logical(400, STORAGE), logical(300, STORAGE_AFTER_TRIM)]);
    let position = json!({ "ledger": 1, "entry": 1 });
    consume["decision"]["consume"] = json!({
        "log": trim["subject"], "subscription": "s", "from": position, "to": position, "messages": 1, "grace_s": 0,
        "stale": [],
    });
    let directory = tempfile::tempdir().unwrap();
    let mut index = plan_of(&directory.path().join("plan.index"), [trim, consume].into_iter());
    index.notes.storage = Some(index.with_connection(storage::sum_selected).unwrap());
    assert_eq!((index.summary.total.ledgers, index.summary.total.bytes), (4, 400));
    for (selected, bytes) in [(&[1, 2][..], 400), (&[2], 400), (&[1], 100), (&[], 0)] {
        let excluded = [1, 2].into_iter().filter(|id| !selected.contains(id));
        index
            .exclude(&excluded.map(|id| (index.item(id).unwrap().unwrap().0.subject, String::new())).collect())
            .unwrap();
        assert_eq!(index.selected_storage().unwrap().logical.bytes, Some(bytes), "{selected:?}");
        let freed = index.selection().unwrap().freed;
        assert_eq!((freed.ledgers, freed.bytes), (bytes / 100, bytes), "{selected:?}");
    }
}

/// An action on `log`, or on the first of `together`, which frees data jointly with the others.
fn action(log: &str, verdict: &str, together: &[&str]) -> Value {
    let mut action = item(0);
    let subject = together.first().map_or(log.to_owned(), |name| subscriber_subject(log, name));
    for (field, value) in [("subject", subject.as_str()), ("verdict", verdict)] {
        (action[field], action["decision"][field]) = (value.into(), value.into());
    }
    let (position, history) =
        (json!({ "ledger": 1, "entry": 1 }), json!({ "since_ms": 1, "last_ms": 1, "sightings": 3 }));
    let stale =
        Vec::from_iter(together.iter().map(|name| json!({ "subscription": name, "progress": "", "history": history })));
    action["decision"]["consume"] = json!({
        "log": log, "subscription": "", "from": position, "to": position, "messages": 1, "grace_s": 0, "stale": stale,
    });
    action
}

#[test]
fn action_that_would_affect_an_excluded_resource_is_left_out() {
    let (topic, stream) = ("persistent://a/b/t", "jetstream://$G/S");
    let actions = [
        action(topic, "expire-then-trim", &[]),
        action(topic, "consume", &["old"]),
        action(topic, "mark", &["new"]),
        action("persistent://a/b/t2", "trim", &[]),
        action(stream, "purge", &[]),
        action(stream, "purge", &["a ü", "b"]),
        action(stream, "purge", &["b", "a ü", "c"]),
        action(stream, "purge", &["c", "b"]),
        action(stream, "purge", &["alone"]),
    ];
    let directory = tempfile::tempdir().unwrap();
    let index = plan_of(&directory.path().join("plan.index"), actions.into_iter());
    for (excluded, left_out) in [
        (topic.to_owned(), &[1, 2][..]),
        (subscriber_subject(topic, "old"), &[1, 2]),
        (subscriber_subject(topic, "not in this plan"), &[1, 2]),
        (stream.to_owned(), &[5, 6, 7, 8, 9]),
        (subscriber_subject(stream, "a ü"), &[6, 7, 8]),
        (subscriber_subject(stream, "alone"), &[9]),
    ] {
        index.exclude(&[(excluded.clone(), String::new())].into()).unwrap();
        assert_eq!(
            index.selection().unwrap().ids,
            Vec::from_iter((1..=9).filter(|id| !left_out.contains(id))),
            "{excluded}"
        );
    }
}

mod soak {
    use super::*;

    #[test]
    fn text_search_is_bounded_and_returns_a_cursor() {
        let directory = tempfile::tempdir().unwrap();
        let index = plan(directory.path(), MAX_SEARCHED as u64 + 10_000);
        let filter = Filter { text: Some("no such topic".to_owned()), ..Filter::default() };
        let page = index.page(&filter, PagePosition::First, 20).unwrap();
        assert_eq!(page.items, []);
        let page = index.page(&filter, PagePosition::After(page.after.expect("there is more")), 20).unwrap();
        assert_eq!((page.items.len(), page.after), (0, None));
    }
}
