//! The state of deleted namespaces goes, and that of the others stays.

use std::sync::Arc;

use trimtab_bus::{Expect, MemoryStore, Store};
use trimtab_events::{Evidence, Protection};
use trimtab_state::activity::{Activity, MARKS, OWN, PAGES, PROTECTED};
use trimtab_state::internal::Sweep;

use super::builders::{DAY, NOW};
use super::history::{log_at, scan_logs};

#[tokio::test]
async fn state_stops_growing_while_namespaces_come_and_go() {
    for (is_full, days_kept) in [(true, 2), (false, 91)] {
        let store = Arc::new(MemoryStore::default());
        let (activity, mut kept) = (Activity::new(store.clone(), "a"), [log_at("kept", 0)]);
        activity.protect(&Protection { subject: "t/gone0".into(), by: "legal".into(), until_ms: None }).await.unwrap();
        activity.set_undo_deadline(NOW).await.unwrap();
        scan_logs(&activity, &mut kept, NOW).await;
        let mark = activity.mark(&kept[0], "old", "p", NOW).await.unwrap();
        // Its entry is no longer renewed, but its shard exists.
        kept[0].subscribers[0].progress = Evidence::not_read();
        // What release 0.1.0 and crashes leave.
        for (bucket, key, value) in [
            (PAGES, "a/x/directory", r#"{"generation":3,"firsts":[],"last":""}"#),
            (PAGES, "a/y/1.7/0", "TTH1"),
            (OWN, "acted.a/x/y", r#"{"subject":"x","marked_ms":1,"progress":"p"}"#),
            (OWN, "acting.a/x/y", r#"{"started_ms":1}"#),
            (OWN, "a/x", r#"{"subject":"x","chain":[],"until_ms":1}"#),
        ] {
            store.put(bucket, key, value.as_bytes(), Expect::Absent).await.unwrap();
        }
        for day in 0..100 {
            let (name, now) = (format!("gone{day}"), NOW + day * DAY);
            scan_logs(&activity, &mut kept, now).await;
            let (mut log, mut shard) =
                (log_at(&name, 0), activity.begin().await.unwrap().shard(&name, true).await.unwrap());
            shard.observe(&mut log, now).await.unwrap();
            shard.finish(true).await.unwrap();
            activity.mark(&log, "old", "p", now).await.unwrap();
            activity.record_activity(&log, "old", None, now).await.unwrap();
            Sweep::if_due(&activity, now, is_full).await.unwrap().unwrap().run().await.unwrap();
            assert!(Sweep::if_due(&activity, now + DAY / 2, is_full).await.unwrap().is_none());
        }
        // `own` also has the undo deadline and the time of the sweep.
        for (bucket, count) in [(PAGES, days_kept + 1), (MARKS, days_kept + 1), (OWN, days_kept + 2), (PROTECTED, 1)] {
            assert_eq!(store.list(bucket, "", None, 1000).await.unwrap().len(), count, "{bucket}");
        }
        assert!(activity.marks().await.unwrap().contains(&mark));
    }
}
