//! Which scans delete the state of resources that are gone.

use trimtab_bus::{Expect, Store};
use trimtab_events::Trigger;
use trimtab_state::activity::PAGES;
use trimtab_state::scans::Revisit;

use super::candidates::{DAY, NOW};
use super::fixture::Fixture;

#[tokio::test]
async fn full_scan_deletes_old_histories_and_missed_revisits_unless_it_is_stopped() {
    for (max_acts, histories, revisits) in [(9, 0, 2), (0, 1, 4)] {
        let mut f = Fixture::new();
        f.caps.max_acts = max_acts;
        let index = br#"{"generation":1,"firsts":[],"last":""}"#;
        f.store.put(PAGES, "mock/gone/directory", index, Expect::Absent).await.unwrap();
        for (target, days) in [("mock", 0), ("mock", 2), ("down", 2), ("removed", 91)] {
            let revisit = Revisit { target: target.to_owned(), subject: days.to_string(), due_ms: NOW - days * DAY };
            f.scans.revisit(&revisit).await.unwrap();
        }
        f.scan(Trigger::Cli).await;
        assert_eq!(f.store.list(PAGES, "", None, 9).await.unwrap().len(), histories);
        assert_eq!(f.scans.due(NOW, 9).await.unwrap().len(), revisits);
    }
}
