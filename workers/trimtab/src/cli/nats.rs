//! `nats`: creates and checks the streams of the event bus, and dead-letters exhausted events.

#[cfg(feature = "nats")]
use std::path::Path;

#[cfg(feature = "nats")]
use anyhow::Context as _;
#[cfg(feature = "nats")]
use tracing::warn;

#[cfg(feature = "nats")]
use super::args::NatsCommand;
use super::args::{NatsArgs, use_context_as_bus};
use super::{Context, Exit};
#[cfg(feature = "nats")]
use crate::config::ProcessConfig;
use crate::error::{Usage, unless_stopped};
use crate::wiring;
#[cfg(feature = "nats")]
use trimtab_events::internal::count;

/// The key-value buckets. The last one, for disk reports, is the only one that the workers do not need.
#[cfg(feature = "nats")]
pub(super) const BUCKETS: [&str; 9] = [
    trimtab_state::scans::BUCKET,
    trimtab_state::quota::BUCKET,
    trimtab_state::sightings::BUCKET,
    trimtab_state::activity::PAGES,
    trimtab_state::activity::MARKS,
    trimtab_state::activity::OWN,
    trimtab_state::activity::PROTECTED,
    trimtab_recovery_worker::BUCKET,
    trimtab_state::disks::BUCKET,
];

pub(crate) async fn nats(context: &Context, args: NatsArgs) -> anyhow::Result<Exit> {
    let mut config = context.global.process_config()?;
    use_context_as_bus(&mut config);
    args.bus.apply(&mut config);
    #[cfg(feature = "nats")]
    if let NatsCommand::Setup { print: Some(directory) } = &args.command {
        return write_definitions(&config, directory);
    }
    if config.nats.url.is_none() {
        anyhow::bail!(Usage(
            "no NATS server is configured; give --nats URL or --context NAME, or set nats.url".to_owned()
        ));
    }
    config.nats.create = false;
    let backends = unless_stopped(&context.stop, wiring::open_backends(&config, &wiring::instance_name())).await?;
    #[cfg(feature = "nats")]
    if let Some(nats) = &backends.nats {
        match args.command {
            NatsCommand::Setup { .. } => {
                print_wrapped!("The bus needs {}.", nats.requirements(&BUCKETS));
                nats.provision(&BUCKETS).await?;
                warn_of_single_replica(&config, nats);
                print_wrapped!("The streams, consumers and buckets are ready.");
                let queues = nats.queues(trimtab_bus::Role::Executor).await?;
                let targets: Vec<_> = queues.iter().filter_map(|queue| queue.target.as_deref()).collect();
                if !targets.is_empty() {
                    let targets = targets.join(", ");
                    print_wrapped!(
                        "Each target has the consumers scanner-NAME, decider-NAME and executor-NAME: {targets}."
                    );
                }
            }
            NatsCommand::Check => {
                nats.verify().await?;
                let [required @ .., disks] = BUCKETS;
                nats.store().verify(&required).await?;
                // A bus that release 0.1.0 set up has no such bucket, and must still pass.
                match nats.store().verify(&[disks]).await {
                    Ok(()) => print_wrapped!("The streams, consumers and buckets are configured correctly."),
                    Err(e) => {
                        eprintln!("warning: the bus cannot store disk reports: {e}");
                        print_wrapped!("The other streams, consumers and buckets are configured correctly.");
                    }
                }
            }
            NatsCommand::Bury { every: None } => {
                print_wrapped!("{} moved to the dead-letter stream.", count(nats.janitor_pass().await?, "event"));
            }
            NatsCommand::Bury { every: Some(every) } => {
                context.stop.run_until_cancelled(bury_periodically(nats, every)).await;
            }
        }
    }
    #[cfg(not(feature = "nats"))]
    drop(backends);
    Ok(Exit::Done)
}

#[cfg(feature = "nats")]
async fn bury_periodically(nats: &trimtab_bus::JetStream, every: std::time::Duration) {
    loop {
        match nats.janitor_pass().await {
            Ok(0) => {}
            Ok(moved) => warn!(moved, "dead-lettered events that reached their delivery limit"),
            Err(e) => warn!(error = %e, "cannot check for events that reached their delivery limit; will retry"),
        }
        tokio::time::sleep(every).await;
    }
}

#[cfg(feature = "nats")]
fn warn_of_single_replica(config: &ProcessConfig, nats: &trimtab_bus::JetStream) {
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

/// Writes the definitions for an administrator who may create streams, and prints the commands that use them.
#[cfg(feature = "nats")]
fn write_definitions(config: &ProcessConfig, directory: &Path) -> anyhow::Result<Exit> {
    std::fs::create_dir_all(directory).with_context(|| format!("cannot create {}", directory.display()))?;
    let settings = wiring::definition_settings(config);
    for definition in trimtab_bus::JetStream::definitions_with(&settings, &BUCKETS)? {
        let trimtab_bus::Definition { stream, consumer, config } = definition;
        let (file, command) = match &consumer {
            None => (format!("{stream}.json"), format!("nats stream add {stream}")),
            Some(consumer) => (format!("{stream}.{consumer}.json"), format!("nats consumer add {stream} {consumer}")),
        };
        let path = directory.join(file);
        let text = serde_json::to_string_pretty(&config)? + "\n";
        std::fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
        println!("{command} --config {}", path.display());
    }
    if settings.targets.len() > 1 {
        eprintln!(
            "note: these definitions have a queue for each target. To convert a bus that has the consumers scanner, \
             decider and executor, see \"Several targets on one bus\" in docs/operations.md"
        );
    }
    Ok(Exit::Done)
}
