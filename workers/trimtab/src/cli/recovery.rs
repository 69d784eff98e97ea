//! `recovery`: a worker that verifies Kafka log segments for `recover`, over NATS. It only reads the log directories.

use std::sync::Arc;

use anyhow::Context as _;
use tokio::sync::Semaphore;
use trimtab_bus::Role;
use trimtab_recovery::Properties;
use trimtab_recovery_worker::{RecoveryParts, RecoveryWorker};
use trimtab_runtime::metrics::RecoveryMetrics;

use super::args::RecoveryArgs;
use super::deployment::{Deployment, ProcessKind, ProcessStatus};
use super::{Context, Exit, roles};
use crate::config::types::apply_flag;
use crate::error::{Usage, describe_error, unless_stopped};
use crate::wiring;

/// Runs the worker until the process is stopped.
pub(crate) async fn run(context: &Context, args: RecoveryArgs) -> anyhow::Result<Exit> {
    let watchdog = super::deployment::watch_start_up(&context.stop, Exit::Done, None);
    let mut config = context.global.process_config()?;
    args.bus.apply(&mut config);
    apply_flag(&mut config.keys.seed_file, &args.shared.seed_file);
    if !config.has_shared_store() {
        anyhow::bail!(Usage(
            "`recovery` is a worker for `recover`: give --nats URL, or use `recover` on its own".to_owned()
        ));
    }
    let mut dirs = args.dirs.clone();
    if let (Some(file), true) = (&args.properties, dirs.is_empty()) {
        dirs =
            Properties::read(file).and_then(|mut file| file.resolved_log_dirs()).map_err(|e| Usage(e.to_string()))?;
    }
    args.shared.check_side_dir(&dirs).map_err(|e| Usage(e.to_string()))?;
    let lanes = args.shared.lanes(&dirs).map_err(|e| Usage(describe_error(&e)))?;
    if lanes.is_empty() {
        anyhow::bail!(Usage(
            "none of the log directories has a meta.properties file, so no broker has used them yet".to_owned()
        ));
    }
    for lane in &lanes {
        std::fs::create_dir_all(&lane.side).with_context(|| {
            format!("cannot create {}; choose another directory with --side-dir", lane.side.display())
        })?;
    }
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let threads = args.threads.map_or(cores, usize::from);
    let signer = roles::signer(&config, "recovery worker")?;
    let instance = args.name.clone().unwrap_or_else(wiring::instance_name);
    let signing_keys = vec![signer.public_key()];
    let create = std::mem::take(&mut config.nats.create);
    let deployment = Deployment::open(context, vec![config], instance).await?;
    unless_stopped(&context.stop, deployment.root.backends.prepare_recovery(Role::Recovery, create)).await?;
    drop(watchdog);
    let process = &deployment.root;
    let parts = Arc::new(RecoveryParts {
        signer,
        at_once: Semaphore::new(threads),
        clock: process.clock.clone(),
        instance: process.instance.clone(),
        metrics: Arc::new(RecoveryMetrics::new()),
    });
    for lane in lanes {
        tracing::info!(dir = %lane.dir.display(), lane = lane.lane, "verifying segments of this log directory");
        process.start(Arc::new(RecoveryWorker::new(lane, parts.clone())), threads);
    }
    let status = ProcessStatus {
        kind: ProcessKind::Worker(Role::Recovery),
        queue: Role::Recovery,
        store: false,
        connects: false,
        scans: false,
        journal: None,
        signing_keys,
    };
    deployment.start_status_reporting(context.registry.clone(), status, None).await?;
    tracing::info!(role = "recovery", instance = process.instance, threads, "running");
    process.stop.cancelled().await;
    deployment.shut_down().await?;
    Ok(Exit::Done)
}
