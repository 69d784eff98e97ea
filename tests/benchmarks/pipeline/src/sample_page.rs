//! A page of candidates as a scanner publishes it.

use anyhow::Result;
use trimtab_events::{
    Cursor, CursorKind, Event, Evidence, LastLedger, LedgerCandidate, LedgerInfo, LedgerPage, Level, Loaded, Partition,
    Policies, Position, Retention, ScanRef, Seen, Setting, TopicClass, Trace,
};
use trimtab_runtime::clock::Clock;
use uuid::Uuid;

const DAY_MS: i64 = 86_400_000;

fn candidate(run: &str, n: u64, due: bool, now_ms: i64) -> LedgerCandidate {
    let closed_ms = now_ms - if due { 30 * DAY_MS } else { DAY_MS };
    let first = n as i64 * 4 + 1000;
    let info = |k: i64| LedgerInfo {
        id: first + k,
        entries: (k < 3).then_some(1_000 + k),
        bytes: (k < 3).then_some(1_031_000 + k),
        closed_ms: if k < 3 { closed_ms + k } else { 0 },
        offload: None,
    };
    let setting = |minutes| Setting { value: Retention { minutes, mib: -1 }, level: Level::Namespace };
    LedgerCandidate {
        subject: format!("persistent://tenant/namespace/events-{run}-{n}"),
        class: TopicClass::User,
        seen: Seen { version: 3, created_zxid: first, modified_zxid: first + 9, modified_ms: closed_ms },
        partition: Partition::None,
        ledgers: Evidence::Present((0..4).map(info).collect()),
        last: LastLedger::Closed { entries: 5, bytes: 5_155, closed_ms },
        loaded: Loaded::No,
        cursors: Evidence::Present(vec![Cursor {
            name: "subscription".to_owned(),
            kind: CursorKind::Subscription,
            mark_delete: Evidence::Present(Position { ledger: first + 3, entry: 4 }),
            lower_bound: false,
            modified_ms: closed_ms,
            last_active_ms: closed_ms,
            detail: None,
        }]),
        terminated: false,
        shadow: false,
        policies: Evidence::Present(Policies {
            deleted: false,
            retention: setting(7 * 24 * 60),
            ttl_s: Setting { value: 0, level: Level::Broker },
            offload_deletion_lag_ms: 4 * 3_600_000,
            subscription_expiration_minutes: None,
            topic_level_unknown: None,
        }),
    }
}

/// Builds a page of 32 candidates, every third of which is due.
pub(crate) fn build(run: &str) -> Result<Event> {
    let clock = Clock::system();
    let body = LedgerPage {
        scan: ScanRef { id: Uuid::from_u128(7), fence: 1 },
        shard: "tenant/namespace".to_owned(),
        page: 0,
        candidates: (0..32).map(|n| candidate(run, n, n % 3 == 0, clock.now_ms())).collect(),
        traces: Vec::new(),
    };
    Ok(Event::new(format!("{run}-page-0"), "/trimtab/scanner/bench", "pulsar", clock.now(), Trace::default(), body)?)
}
