//! The allow list classifies every policy field and broker setting of the supported Pulsar releases.

use std::collections::HashMap;

use serde_json::{Value, from_value, json};
use trimtab_events::internal::load::LoadPolicies;
use trimtab_targets::pulsar::internal::{BROKER, NAMESPACE, TOPIC, of_broker, of_namespace, of_topic};
use trimtab_tests::pulsar::{Version, classes};

fn assert_classified(release: &str, classes: &Value) {
    let settings: HashMap<String, String> = from_value(classes["broker"].clone()).unwrap();
    let mut missing: Vec<_> = settings.keys().filter(|name| !BROKER.contains(name)).cloned().collect();
    for (class, names) in [("Policies", &NAMESPACE), ("LocalPolicies", &NAMESPACE), ("TopicPolicies", &TOPIC)] {
        let fields: Vec<String> = from_value(classes[class]["fields"].clone()).unwrap();
        assert!(!fields.is_empty() && !settings.is_empty());
        missing.extend(fields.iter().filter(|name| !names.contains(name)).map(|name| format!("{class}.{name}")));
        let classify = if class == "TopicPolicies" { of_topic } else { of_namespace };
        assert_eq!(classify(&classes[class]["stock"]), LoadPolicies::default(), "{class} of {release}");
    }
    assert!(missing.is_empty(), "classify these names of {release} in pulsar/allow_list: {missing:?}");
    assert_eq!(of_broker(&settings), of_broker(&HashMap::new()), "the stock settings of {release}");

    let set_all_fields = |class: &str| -> Value {
        let fields: Vec<String> = from_value(classes[class]["fields"].clone()).unwrap();
        let value = |name| classes[class]["stock"].get(name).cloned().unwrap_or(json!("producer_exception"));
        fields.iter().map(|name| (name, value(name))).collect()
    };
    let nested = json!({
        "retention_policies": set_all_fields("RetentionPolicies"),
        "inactive_topic_policies": set_all_fields("InactiveTopicPolicies"),
        "backlog_quota_map": { "message_age": set_all_fields("impl.BacklogQuotaImpl") },
    });
    assert!(of_namespace(&nested).unclassified.is_empty(), "{release}: {nested}");
}

#[test]
#[ignore = "needs Pulsar's jars"]
fn every_field_and_setting_is_classified() {
    for version in [Version::V4_2, Version::V5_0] {
        assert_classified(&format!("{version:?}"), &classes::of_version(version).unwrap());
    }
}

mod extended {
    #[test]
    #[ignore = "needs Pulsar's jars"]
    fn every_field_and_setting_is_classified() {
        for release in ["3.0.7", "3.1.2", "3.2.3", "3.3.6", "4.0.8"] {
            super::assert_classified(release, &super::classes::of_release(release).unwrap());
        }
    }
}
