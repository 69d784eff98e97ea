//! Gives trimtab the source, holds and consents of one tenant.

use trimtab_tests::pulsar::PulsarRig;
use trimtab_tests::stock::twins::{Case, Hold, Twin};

use crate::stock::fixture::{Cli, Plan};

pub struct Operator {
    pub cli: Cli,
    scope: Vec<String>,
}

impl Operator {
    /// Works on the tenant of `twin`, and reads it in the way of `source`.
    pub fn new(rig: &PulsarRig, cases: &[Case], twin: Twin, source: Twin) -> Self {
        let zk = format!("zk://{}", rig.zk());
        let cli = match source {
            Twin::Url => Cli::new(&["--from", &rig.web()]),
            Twin::Asking => Cli::new(&["--from", &zk, "--ask-brokers"]),
            _ => Cli::new(&["--from", &zk]),
        };
        let mut scope = vec!["--tenant".into(), twin.tenant()];
        let mut config = "[limits]\nbroker_rate = 0\nmetadata_rate = 0\n".to_owned();
        // No replicated namespace has a shadow topic or its source.
        config += "[pulsar]\nassume_no_shadow_topics = true\n";
        let mut add_rule = |glob: &str, setting: &str| config += &format!("[[rules]]\nmatch = ['{glob}']\n{setting}\n");
        for case in cases.iter().filter(|case| case.twins.contains(&twin)) {
            for (name, topic) in case.named_topics() {
                let name = format!("{}/{name}", twin.tenant());
                match topic.hold {
                    Some(Hold::Protection) => cli.protect_name(&name),
                    Some(Hold::Backlog(cursor)) => cli.protect_name(&format!("{name}?subscription={cursor}")),
                    Some(Hold::Exclusion) => scope.extend(["--exclude".into(), name]),
                    Some(Hold::KeepRule) => add_rule(&name, "action = 'keep'"),
                    Some(Hold::RetentionRule) => add_rule(&name, "retention = '9000d'"),
                    None => {}
                }
            }
            if case.consent {
                add_rule(&format!("{}/*", case.namespace(twin)), "allow_namespace_load = true");
            }
        }
        Self { cli: cli.with_file("--config", &config), scope }
    }

    pub fn plan(&self) -> Plan {
        self.cli.plan(&self.scope.iter().map(String::as_str).collect::<Vec<_>>())
    }
}

/// The verdicts and reasons of a topic.
pub fn explain(plan: &Plan, name: &str) -> String {
    let parts = plan.items(name).into_iter().flat_map(|item| {
        let reasons = item["reasons"].as_array().into_iter().flatten();
        [&item["verdict"]].into_iter().chain(reasons.map(|reason| &reason["says"]))
    });
    parts.map(ToString::to_string).collect::<Vec<_>>().join(" ")
}
