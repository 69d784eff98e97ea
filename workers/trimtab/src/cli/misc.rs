//! The small commands.

use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
#[cfg(feature = "nats")]
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
#[cfg(feature = "nats")]
use tracing::warn;
use trimtab_events::names::{Naming, Pattern, partitioned_topic_of};
use trimtab_events::{Scope, schema};

#[cfg(feature = "nats")]
use super::args::NatsCommand;
use super::args::{
    CompletionsArgs, ConfigArgs, ConfigCommand, HealthArgs, KeysArgs, KeysCommand, ManArgs, NatsArgs, SchemasArgs,
};
use super::{Context, Exit, Usage, command, init, runtime};
#[cfg(feature = "nats")]
use crate::config::FullConfig;
use trimtab_runtime::clock::Clock;
use trimtab_runtime::sign::Signer;

/// `config`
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
                None => println!("no rule applies: the target's own policies do"),
            }
        }
    }
    Ok(Exit::Done)
}

/// How long a process on this host may take to say how it is: it looks for two seconds at most.
const HEALTH_PATIENCE: Duration = Duration::from_secs(4);

/// `health`
pub(crate) async fn health(args: &HealthArgs) -> anyhow::Result<Exit> {
    let url = format!("http://{}/{}", args.http, if args.ready { "readyz" } else { "livez" });
    let client = reqwest::Client::builder().no_proxy().timeout(HEALTH_PATIENCE).build()?;
    let answer = client.get(&url).send().await.with_context(|| format!("asking {url}"))?;
    let status = answer.status();
    print!("{}", answer.text().await.with_context(|| format!("asking {url}"))?);
    Ok(if status.is_success() { Exit::Done } else { Exit::Failed })
}

/// `keys`
pub(crate) fn keys(args: &KeysArgs) -> anyhow::Result<Exit> {
    let signer = match &args.command {
        KeysCommand::New { file } => {
            let signer = Signer::ephemeral();
            let made = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(file);
            let mut out = made.with_context(|| format!("making {}", file.display()))?;
            writeln!(out, "{}", signer.seed()?).with_context(|| format!("writing {}", file.display()))?;
            signer
        }
        KeysCommand::Public { file } => Signer::from_file(file).map_err(|e| Usage(e.to_string()))?,
    };
    println!("{}", signer.public_key());
    Ok(Exit::Done)
}

/// Buckets that workers share.
#[cfg(feature = "nats")]
const BUCKETS: [&str; 8] = [
    trimtab_state::scans::BUCKET,
    trimtab_state::quota::BUCKET,
    trimtab_state::sightings::BUCKET,
    trimtab_state::activity::PAGES,
    trimtab_state::activity::MARKS,
    trimtab_state::activity::OWN,
    trimtab_state::activity::PROTECTED,
    trimtab_recovery_worker::BUCKET,
];

/// `nats`
pub(crate) async fn nats(context: &Context, args: NatsArgs) -> anyhow::Result<Exit> {
    let mut config = context.global.config()?;
    super::nats_args::default_bus(&mut config);
    args.bus.apply(&mut config);
    #[cfg(feature = "nats")]
    if let NatsCommand::Setup { print: Some(folder) } = &args.command {
        return write_definitions(&config, folder);
    }
    if config.nats.url.is_none() {
        anyhow::bail!(Usage("give --nats URL or --context NAME, or set nats.url".to_owned()));
    }
    config.nats.create = false;
    let wires = runtime::wires(&config, &runtime::instance()).await?;
    #[cfg(feature = "nats")]
    if let Some(nats) = &wires.nats {
        match args.command {
            NatsCommand::Setup { .. } => {
                println!("The bus needs {}.", nats.requirements(&BUCKETS));
                nats.provision(&BUCKETS).await?;
                warn_of_single_replica(&config, nats);
                println!("The streams, consumers and buckets are there.");
            }
            NatsCommand::Check => {
                nats.verify().await?;
                nats.store().verify(&BUCKETS).await?;
                println!("The streams, consumers and buckets are as they must be.");
            }
            NatsCommand::Bury { every: None } => {
                println!("{} events that nobody settled were moved to the dead letters.", nats.janitor_pass().await?);
            }
            NatsCommand::Bury { every: Some(every) } => loop {
                match nats.janitor_pass().await {
                    Ok(0) => {}
                    Ok(moved) => warn!(moved, "events that nobody settled were moved to the dead letters"),
                    Err(e) => {
                        warn!(error = %e, "what nobody settled could not be looked for; the next time is as good")
                    }
                }
                tokio::time::sleep(every).await;
            },
        }
    }
    #[cfg(not(feature = "nats"))]
    drop(wires);
    Ok(Exit::Done)
}

#[cfg(feature = "nats")]
fn warn_of_single_replica(config: &FullConfig, nats: &trimtab_bus::JetStream) {
    let server = nats.client().server_info();
    // A single leaf node reports its own name as that of a cluster.
    let Some(cluster) = server.cluster.filter(|cluster| *cluster != server.server_name) else { return };
    if config.nats.replicas == 1 && !config.is_explicit("nats.replicas") {
        eprintln!(
            "warning: the bus has 1 replica on cluster {cluster}, so the loss of one server can lose protections; set \
             nats.replicas = 3 and run `nats stream edit NAME --replicas 3` for each TT_ and KV_tt_ stream, or set \
             nats.replicas = 1 to accept this"
        );
    }
}

/// Writes what must be there for somebody who may make it, and prints how.
#[cfg(feature = "nats")]
fn write_definitions(config: &FullConfig, folder: &Path) -> anyhow::Result<Exit> {
    std::fs::create_dir_all(folder).with_context(|| format!("making {}", folder.display()))?;
    for definition in trimtab_bus::JetStream::definitions_with(&runtime::definition_settings(config), &BUCKETS)? {
        let trimtab_bus::Definition { stream, consumer, config } = definition;
        let (file, command) = match &consumer {
            None => (format!("{stream}.json"), format!("nats stream add {stream}")),
            Some(consumer) => (format!("{stream}.{consumer}.json"), format!("nats consumer add {stream} {consumer}")),
        };
        let path = folder.join(file);
        let text = serde_json::to_string_pretty(&config)? + "\n";
        std::fs::write(&path, text).with_context(|| format!("writing {}", path.display()))?;
        println!("{command} --config {}", path.display());
    }
    Ok(Exit::Done)
}

/// `schemas`
pub(crate) fn schemas(args: &SchemasArgs) -> anyhow::Result<Exit> {
    std::fs::create_dir_all(&args.dir).with_context(|| format!("making {}", args.dir.display()))?;
    let console = ("console.openapi.json".to_owned(), trimtab_console::openapi());
    for (name, document) in schema::all().into_iter().chain([console]) {
        let path = args.dir.join(name);
        let text = serde_json::to_string_pretty(&document)? + "\n";
        std::fs::write(&path, text).with_context(|| format!("writing {}", path.display()))?;
    }
    Ok(Exit::Done)
}

/// `completions`
pub(crate) fn completions(args: &CompletionsArgs) -> anyhow::Result<Exit> {
    clap_complete::generate(args.shell, &mut command(), "trimtab", &mut std::io::stdout());
    Ok(Exit::Done)
}

/// `man`
pub(crate) fn man(args: &ManArgs) -> anyhow::Result<Exit> {
    std::fs::create_dir_all(&args.dir).with_context(|| format!("making {}", args.dir.display()))?;
    clap_mangen::generate_to(command(), &args.dir)
        .with_context(|| format!("writing man pages to {}", args.dir.display()))?;
    Ok(Exit::Done)
}
