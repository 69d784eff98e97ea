//! `config`: creates, checks and explains the configuration.

use trimtab_events::internal::parse_printed;
use trimtab_events::internal::unescape;
use trimtab_events::names::{Naming, partitioned_topic_of};
use trimtab_events::{Scope, split_subscriber};
use trimtab_runtime::clock::Clock;

use super::args::{ConfigArgs, ConfigCommand};
use super::selection::{clusters_of_name, only_target};
use super::{Context, Exit, init};
use crate::config::ProcessConfig;
use crate::error::Usage;
use crate::wiring;

pub(crate) fn config(context: &Context, args: &ConfigArgs) -> anyhow::Result<Exit> {
    match &args.command {
        ConfigCommand::Init(args) => return init::init(args, context.global.broker_conf.as_deref()),
        ConfigCommand::Check => check(&context.global.configs()?)?,
        ConfigCommand::Explain { topic } => {
            let config = only_target(clusters_of_name(context.global.configs()?, topic)?)?;
            let name = parse_printed(topic).map_err(|e| Usage(e.to_string()))?;
            let naming = config.system.naming;
            let subject = format!("{}{}", naming.map_or("", Naming::scheme), unescape(name.path()));
            let subscription = split_subscriber(topic).map(|(_, decoded)| decoded);
            let subscription = subscription.as_deref().or(name.subscription());
            let scope = Scope { topic: Some(subject.clone()), ..Scope::default() };
            wiring::scope_check(&config)(&scope).map_err(|e| Usage(e.to_string()))?;
            let (policy, target) = (config.policy()?, config.target());
            if let Some(reason) = policy.protection(target, &subject, subscription, Clock::system().now_ms()) {
                eprintln!("{topic} is kept: {}", reason.says);
            }
            let partition = naming == Some(Naming::Pulsar) && partitioned_topic_of(&subject).is_some();
            match &policy.effective_rule(target, &subject, partition, subscription) {
                Some(rule) => println!("{}", serde_json::to_string_pretty(rule)?),
                None => println!("no rule applies; the cluster's own retention and TTL policies are used"),
            }
        }
    }
    Ok(Exit::Done)
}

/// Prints the complete configuration, which with `[targets]` is one for each target, and warns about unused rules.
fn check(configs: &[ProcessConfig]) -> anyhow::Result<()> {
    let (mut targets, mut warnings) = (serde_json::Map::new(), Vec::new());
    for config in configs {
        let mut keys = serde_json::to_value(config)?;
        if let Some(token) = &config.inline_token {
            keys["pulsar"]["token_file"] = token.to_string().into();
        }
        targets.insert(config.target().to_owned(), keys);
        let mut names = vec![&config.pulsar.name, &config.bookkeeper.name, &config.hedwig.name, &config.jetstream.name];
        names.extend(config.other_targets().iter().map(|other| &other.name));
        let prefix = config.section_name().map(|name| format!("targets.{name}: ")).unwrap_or_default();
        let found = config.policy()?.lint(&names.into_iter().map(String::as_str).collect::<Vec<_>>());
        warnings.extend(found.iter().map(|warning| format!("{prefix}{warning}")));
    }
    match configs {
        [only] if only.named.is_none() => println!("{:#}", targets[only.target()]),
        _ => println!("{:#}", serde_json::json!({ "targets": targets })),
    }
    warnings.iter().for_each(crate::terminal::warn);
    Ok(())
}
