//! `disk free`: plans the removal of a stopped broker's expired segments. It changes nothing.

use std::collections::BTreeMap;
use std::path::Path;

use trimtab_events::internal::count;
use trimtab_policy::PolicyConfig;
use trimtab_recovery::internal::{Access, Archive, Override, Request};
use trimtab_runtime::clock::Clock;

use super::plan_file::{FORMAT, FreePlan};
use super::protections::Protections;
use super::{check_state_volume, open_broker, text, usage_unless_busy, view};
use crate::api::plan::write_file;
use crate::cli::args::{FreeArgs, TopicLimit};
use crate::cli::plan::{ApplyHint, NextCommand};
use crate::cli::table::{print_text, printable};
use crate::cli::{Context, Exit};
use crate::config::ProcessConfig;
use crate::error::Usage;
use crate::wiring::{StoreAccess, describe_store};

pub(crate) async fn free(context: &Context, args: FreeArgs) -> anyhow::Result<Exit> {
    if args.apply {
        anyhow::bail!(Usage(
            "`disk free` only plans; save the plan with -o FILE, review it, and run `trimtab apply FILE`".to_owned()
        ));
    }
    let mut config = context.global.kafka_config()?;
    args.caps.apply(&mut config)?;
    config.override_bus(args.nats.as_deref());
    let properties = std::path::absolute(args.files.properties.as_deref().unwrap_or(Path::new(".")))?;
    let broker = open_broker(&args.files.log_dir, Some(&properties), Access::Stopped)?;
    if let Some(out) = &args.out {
        check_state_volume(&config, &broker)?;
        check_files(&properties, out, broker.log_dir_on_volume_of(out))?;
    }
    let protections = Protections::open(context, config.clone(), StoreAccess::ReadOnly, &args.exclude).await?;
    let holds = protections.read().await;
    protections.process.shut_down().await;
    let holds = holds?;
    let matches = holds.match_partitions(&broker.partitions())?;
    let guard = |topic: &str, partition| holds.look_up(topic, partition);
    let (now_ms, overrides) = (Clock::system().now_ms(), collect_overrides(&args.topic));
    let selection =
        broker.select(Request { now_ms, overrides: &overrides, guard: &guard }).map_err(usage_unless_busy)?;
    let valid_ms = config
        .decision_valid
        .map_or(PolicyConfig::default().valid_s * 1000, |valid| valid.as_millis().try_into().unwrap_or(i64::MAX));
    let plan = FreePlan {
        format: FORMAT.to_owned(),
        id: uuid::Uuid::now_v7(),
        created_ms: now_ms,
        expires_ms: now_ms.saturating_add(valid_ms),
        cluster_id: broker.cluster_id().to_owned(),
        broker: broker.node_id().to_owned(),
        log_dirs: broker.paths(),
        properties,
        settings_ms: broker.settings_ms(),
        overrides,
        exclude: args.exclude.clone(),
        move_to: args.move_to.as_deref().map(std::path::absolute).transpose()?,
        state_dir: config.state_dir().ok(),
        nats_store: config.nats.url.is_some(),
        apply: args.out.is_some().then(|| ApplyHint::for_kafka(&config)),
        selection,
    };
    if let Some(archive) = plan.move_to.as_deref() {
        Archive::check(&broker, archive, plan.bytes()).map_err(usage_unless_busy)?;
    }
    let save = |out: &Path| write_file(out, &mut |file| Ok(serde_json::to_writer_pretty(file, &plan)?));
    let (digest, excess) = (args.out.as_deref().map(save).transpose()?, plan.excess(&config.caps, now_ms));
    if context.json() {
        println!("{}", serde_json::to_string(&plan)?);
        excess.iter().for_each(crate::terminal::warn);
    } else {
        view::print_plan(&plan, excess.as_ref());
        println!();
        print_text(&describe_protections(&config, matches.stored));
    }
    broker.warnings().iter().chain(&matches.warnings).for_each(|warning| crate::terminal::warn(printable(warning)));
    text::warn_of_exposure(&plan.selection.exposed);
    if !context.json() && !plan.selection.removals.is_empty() {
        println!();
        match args.out.as_deref().zip(digest) {
            Some((out, digest)) => {
                let command = NextCommand::as_typed(&["apply"]).with_file(out);
                command.print_apply("Nothing was changed. Saved the plan.", &digest, excess.as_ref())?;
            }
            None => {
                print_text("Nothing was changed. To save this plan for `trimtab apply`, add -o FILE on another volume.")
            }
        }
    }
    Ok(if plan.selection.complete { Exit::Done } else { Exit::Partial })
}

fn check_files(properties: &Path, out: &Path, full_volume: Option<&Path>) -> Result<(), Usage> {
    if !properties.is_file() {
        return Err(Usage(format!("`apply` must read {} again; give a regular file", properties.display())));
    }
    full_volume.map_or(Ok(()), |dir| {
        Err(Usage(format!("-o {} is on the volume of {}; save the plan on another one", out.display(), dir.display())))
    })
}

fn collect_overrides(flags: &[(String, TopicLimit)]) -> BTreeMap<String, Override> {
    let mut overrides = BTreeMap::<String, Override>::new();
    for (topic, limit) in flags {
        let entry = overrides.entry(topic.clone()).or_default();
        match *limit {
            TopicLimit::Milliseconds(ms) => entry.retention_ms = Some(ms),
            TopicLimit::Bytes(bytes) => entry.retention_bytes = Some(bytes),
        }
    }
    overrides
}

/// A forgotten `--state-dir` selects another store, which nothing else would show.
fn describe_protections(config: &ProcessConfig, stored: usize) -> String {
    let store = printable(&describe_store(config).unwrap_or_else(|_| "any state directory".to_owned()));
    match stored {
        0 => format!(
            "No protection is stored in {store} for these partitions. If you stored one elsewhere, give its \
             --state-dir, --config or --nats."
        ),
        _ => format!("The plan honours {} ({store}).", count(stored, "stored protection")),
    }
}
