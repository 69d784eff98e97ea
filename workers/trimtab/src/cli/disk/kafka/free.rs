//! `disk free`: plans the removal of a stopped broker's expired segments. It changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use trimtab_events::internal::count;
use trimtab_policy::PolicyConfig;
use trimtab_recovery::internal::{Access, Archive, Expiry, Kept, Override, Removal, Request, Selection};
use trimtab_runtime::clock::Clock;

use super::plan_file::{FORMAT, FreePlan};
use super::protections::Protections;
use super::{check_state_volume, open_broker, text, usage_unless_busy};
use crate::api::plan::write_file;
use crate::cli::args::{FreeArgs, TopicLimit};
use crate::cli::table::{print, printable, size, table};
use crate::cli::{Context, Exit};
use crate::config::ProcessConfig;
use crate::error::Usage;
use crate::wiring::{StoreAccess, describe_store, without_credentials};

pub(crate) async fn free(context: &Context, args: FreeArgs) -> anyhow::Result<Exit> {
    if args.apply {
        anyhow::bail!(Usage(
            "`disk free` only plans; save the plan with -o FILE, review it, and run `trimtab apply FILE`".to_owned()
        ));
    }
    let mut config = context.global.kafka_config()?;
    // The limits of a later `apply` without flags.
    let configured_caps = config.caps;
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
        selection,
    };
    if let Some(archive) = plan.move_to.as_deref() {
        Archive::check(&broker, archive, plan.bytes()).map_err(usage_unless_busy)?;
    }
    if let Some(out) = &args.out {
        write_file(out, &mut |file| Ok(serde_json::to_writer_pretty(file, &plan)?))?;
    }
    if context.json() {
        println!("{}", serde_json::to_string(&plan)?);
    } else {
        print_plan(&plan, &describe_protections(&config, matches.stored));
        print_next_step(context, &args, &plan, &plan.limit_flags(&configured_caps));
    }
    let exceeded =
        plan.exceeded_limit(&config.caps, now_ms).map(|why| format!("the plan exceeds a safety limit: {why}"));
    let warnings = broker.warnings().iter().chain(&matches.warnings).chain(&exceeded);
    warnings.for_each(|warning| eprintln!("warning: {}", printable(warning)));
    text::warn_of_exposure(&plan.selection.exposed);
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

fn print_plan(plan: &FreePlan, protections: &str) {
    let Selection { removals, kept, largest, complete, .. } = &plan.selection;
    let broker = printable(&plan.broker);
    if removals.is_empty() {
        println!("Broker {broker} has no segments that {} be removed.", if *complete { "can" } else { "are known to" });
    } else {
        let segments = count(removals.iter().map(|removal| removal.segments.len()).sum::<usize>(), "segment");
        let (bytes, partitions) = (size(plan.bytes()), count(removals.len(), "partition"));
        match &plan.move_to {
            None => println!("On broker {broker}, the plan deletes {bytes} in {segments} of {partitions}."),
            Some(to) => println!(
                "On broker {broker}, the plan moves {bytes} in {segments} of {partitions} to {}. They can be restored \
                 only until the broker starts.",
                text::quoted(to)
            ),
        }
    }
    println!("{protections}\n{}", text::settings_age(plan.settings_ms, plan.created_ms));
    if !removals.is_empty() {
        println!(
            "If a retention below was raised after that, add --topic with its new value, or --exclude the topic. Once \
             this broker leads a partition, the other replicas delete the same records.\n"
        );
        print_removals(plan);
    }
    print_kept(kept);
    if removals.is_empty() || plan.bytes() < plan.selection.scanned_bytes / 10 {
        let mut rows = table(&["LARGEST PARTITION", "REMAINING"], &[1]);
        rows.add_rows(largest.iter().map(|partition| [text::file_name(&partition.path), size(partition.bytes)]));
        if !rows.is_empty() {
            println!();
            print(&rows);
            println!("To free more, add --topic TOPIC:retention.ms=DURATION or --topic TOPIC:retention.bytes=SIZE.");
        }
    }
}

fn print_removals(plan: &FreePlan) {
    let mut by_topic = BTreeMap::<_, Vec<&Removal>>::new();
    for removal in &plan.selection.removals {
        by_topic.entry((&removal.topic, removal.first_kept.is_none())).or_default().push(removal);
    }
    let bytes = |removals: &[&Removal]| removals.iter().map(|removal| removal.bytes()).sum::<u64>();
    let mut groups = Vec::from_iter(by_topic);
    groups.sort_by_key(|(_, removals)| std::cmp::Reverse(bytes(removals)));
    let mut rows = table(&["TOPIC", "PARTITIONS", "SEGMENTS", "SIZE", "RETENTION", "REASON"], &[1, 2, 3]);
    for ((topic, is_deleted), removals) in groups {
        let segments = || removals.iter().flat_map(|removal| &removal.segments);
        let reasons = BTreeSet::from_iter(segments().map(|segment| match segment.reason {
            Expiry::LogStart => "below the log start",
            Expiry::Size => "size",
            Expiry::Time => "age",
            Expiry::Deleted => "-delete directory",
        }));
        let limits = text::limits(removals[0].retention_ms, removals[0].retention_bytes);
        let retention = match () {
            () if is_deleted => "-".to_owned(),
            () if plan.overrides.contains_key(topic) => format!("{limits} (--topic)"),
            () if removals[0].is_default_retention => format!("{limits} (Kafka's default)"),
            () => limits,
        };
        let counts = [removals.len(), segments().count()].map(|number| number.to_string());
        rows.add_row([printable(topic)].into_iter().chain(counts).chain([
            size(bytes(&removals)),
            retention,
            Vec::from_iter(reasons).join(", "),
        ]));
    }
    print(&rows);
}

fn print_kept(kept: &[(PathBuf, Kept)]) {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    kept.iter().for_each(|(path, kept)| groups.entry((&kept.reason, &kept.message)).or_default().push(path));
    if !groups.is_empty() {
        println!("\nKept:");
    }
    for ((reason, message), paths) in groups {
        println!("  {reason}: {}: {}", text::names(&paths), printable(message));
    }
}

fn print_next_step(context: &Context, args: &FreeArgs, plan: &FreePlan, limit_flags: &str) {
    if plan.selection.removals.is_empty() {
        return;
    }
    let Some(out) = &args.out else {
        let choice = if plan.move_to.is_none() {
            " Add --move-to DIR to move the segments instead of deleting them."
        } else {
            ""
        };
        return println!(
            "\nNothing was changed. To save this plan for `trimtab apply`, add -o FILE on another volume.{choice}"
        );
    };
    let mut flags = text::store_flags(context);
    flags.extend(args.nats.as_deref().map(|url| format!(" --nats {}", without_credentials(url))));
    println!("\nNothing was changed. After a review, run:\n  trimtab apply {}{flags}{limit_flags}", text::quoted(out));
}
