//! The printed commands secure a hold when the real `pulsar-admin` runs them.

use serde_json::{Value, json};
use trimtab_tests::pulsar::standalone::StandaloneRig;
use trimtab_tests::{eventually, trimtab::run};

const TOPIC: &str = "public/legal/held";

fn set_removing_policies(rig: &StandaloneRig) {
    let quota = json!({ "limitSize": 100_000, "limitTime": 3600, "policy": "consumer_backlog_eviction" });
    let mode = "delete_when_subscriptions_caught_up";
    let idle =
        json!({ "deleteWhileInactive": true, "inactiveTopicDeleteMode": mode, "maxInactiveDurationSeconds": 3600 });
    for (path, body) in [
        ("retention", json!({ "retentionTimeInMinutes": 600, "retentionSizeInMB": 10 })),
        ("messageTTL", json!(3600)),
        ("subscriptionExpirationTime", json!(60)),
        ("backlogQuota?backlogQuotaType=destination_storage", quota.clone()),
        ("backlogQuota?backlogQuotaType=message_age", quota),
        ("inactiveTopicPolicies", idle),
    ] {
        rig.admin("POST", &format!("namespaces/public/legal/{path}"), &body).unwrap();
    }
}

#[test]
#[ignore = "needs Pulsar"]
fn printed_commands_secure_a_hold_without_loading_it() {
    let (mut rig, state) = (StandaloneRig::start_with_tokens().unwrap(), tempfile::tempdir().unwrap());
    // With one bundle, a preload cannot miss the topic.
    let bundles = json!({ "bundles": { "numBundles": 1 }, "replication_clusters": ["standalone"] });
    rig.admin("PUT", "namespaces/public/legal", &bundles).unwrap();
    set_removing_policies(&rig);
    rig.topic_admin("PUT", TOPIC, "", &Value::Null).unwrap();
    rig.topic_admin("PUT", TOPIC, "/subscription/audit", &json!({ "ledgerId": -1, "entryId": -1 })).unwrap();
    rig.produce(TOPIC).unwrap();
    rig.topic_admin("POST", TOPIC, "/messageTTL?messageTTL=7200", &Value::Null).unwrap();
    rig.restart_without_tokens().unwrap();

    let config = state.path().join("trimtab.toml");
    std::fs::write(&config, format!("[pulsar]\nmetadata = {:?}", rig.web())).unwrap();
    let trimtab =
        |args: &[&str]| run(state.path(), &[args, &["--config", config.to_str().unwrap()]].concat()).exits(0).out;
    let protect = || trimtab(&["protect", TOPIC, "--by", "legal"]);
    let (required, explained) = (protect(), trimtab(&["plan", "--explain", TOPIC]));
    let commands = explained.lines().map(str::trim).filter_map(|line| line.strip_prefix("pulsar-admin "));
    let (first, optional): (Vec<_>, Vec<_>) = commands.partition(|command| required.contains(command));
    assert_eq!((first.len(), optional.len()), (9, 10), "{required}{explained}");

    first.iter().for_each(|command| rig.pulsar_admin(command).unwrap());
    eventually!("the hold is secured", protect(), |out| out.contains("keep the data too"));
    optional.iter().for_each(|command| rig.pulsar_admin(command).unwrap());
    set_removing_policies(&rig);
    eventually!("the topic's policies secure the hold", protect(), |out| out.contains("keep the data too"));
    assert!(!rig.loaded_topics().unwrap().contains(TOPIC));
    rig.produce(TOPIC).expect("the quotas stop no producer");
}
