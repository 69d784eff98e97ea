//! `config`: creates, checks and explains the configuration.

use trimtab_events::Scope;
use trimtab_events::names::{Naming, Pattern, partitioned_topic_of};
use trimtab_runtime::clock::Clock;

use super::args::{ConfigArgs, ConfigCommand};
use super::{Context, Exit, Usage, init, runtime};

pub(crate) fn config(context: &Context, args: &ConfigArgs) -> anyhow::Result<Exit> {
    match &args.command {
        ConfigCommand::Init(args) => return init::init(args, context.global.broker_conf.as_deref()),
        ConfigCommand::Check => {
            let config = context.global.config()?;
            println!("{:#}", config.to_json()?);
            let targets = [&config.pulsar.name, &config.bookkeeper.name, &config.hedwig.name, &config.jetstream.name];
            super::print_warnings(&config.policy()?.lint(&targets.map(String::as_str)));
        }
        ConfigCommand::Explain { topic } => {
            let mut config = context.global.config()?;
            config.select_system_of(topic);
            let name = Pattern::parse(topic).map_err(|e| Usage(e.to_string()))?;
            let naming = config.system.naming();
            let subject = format!("{}{}", naming.scheme(), name.path());
            let scope = Scope { topic: Some(subject.clone()), ..Scope::default() };
            runtime::scope_check(&config)(&scope).map_err(|e| Usage(e.to_string()))?;
            let (policy, target) = (config.policy()?, config.target());
            if let Some(reason) = policy.protection(target, &subject, name.subscription(), Clock::system().now_ms()) {
                eprintln!("{topic} is kept: {}", reason.says);
            }
            let partition = naming == Naming::Pulsar && partitioned_topic_of(&subject).is_some();
            match &policy.effective_rule(target, &subject, partition, name.subscription()) {
                Some(rule) => println!("{}", serde_json::to_string_pretty(rule)?),
                None => println!("no rule applies; the cluster's own retention and TTL policies are used"),
            }
        }
    }
    Ok(Exit::Done)
}
