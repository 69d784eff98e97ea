//! Prints a plan of `disk free`, in the order of any other plan.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use trimtab_events::internal::count;
use trimtab_recovery::internal::{Expiry, Removal, Selection};
use trimtab_runtime::clock::Clock;
use trimtab_scanner::internal::view::{Block, LOSSES_TITLE, REST_TITLE};
use trimtab_scanner::internal::{Excess, PlanFile};

use super::plan_file::FreePlan;
use super::text;
use crate::cli::Context;
use crate::cli::plan::ApplyHint;
use crate::cli::show::{Filter, print_next_step, write_json};
use crate::cli::table::{print, print_section, print_text, printable, size, table};

/// Prints everything but the next command.
pub(super) fn print_plan(plan: &FreePlan, excess: Option<&Excess>) {
    print_result_and_losses(plan, excess);
    print_topics(plan);
    print_rest(plan);
}

/// `show` for such a plan.
pub(crate) fn show(context: &Context, file: &PlanFile, plan: &FreePlan, filter: &Filter<'_>) -> anyhow::Result<()> {
    let hint = match &plan.apply {
        Some(hint) => hint,
        None => &ApplyHint::for_kafka(&context.global.kafka_config()?),
    };
    let (excess, all) = (plan.excess(&hint.caps(), Clock::system().now_ms()), &plan.selection.removals);
    let name = |removal: &Removal| format!("kafka://{}/{}", removal.topic, removal.partition);
    let mut listed = Vec::from_iter(all.iter().filter(|removal| filter.matches(&[&name(removal)], "partition", "")));
    if context.json() {
        return write_json(file, excess.as_ref(), listed.into_iter().map(Ok));
    }
    listed.sort_by_key(|removal| Reverse(removal.bytes()));
    print_result_and_losses(plan, excess.as_ref());
    print_topics(plan);
    let rows = listed.iter().map(|removal| {
        let offsets = removal.first_kept.map_or("all".to_owned(), |kept| format!("below {kept}"));
        vec![size(removal.bytes()), removal.segments.len().to_string(), offsets, name(removal)]
    });
    let header = ["Frees", "Segments", "Offsets", "Name"].map(str::to_owned).into();
    let partitions = Block::Table { header, numeric: &[0, 1], rows: rows.collect() };
    print_section(&filter.title(listed.len(), all.len() as u64), (!all.is_empty()).then_some(partitions).as_slice());
    print_rest(plan);
    text::warn_of_exposure(&plan.selection.exposed);
    if all.is_empty() { Ok(()) } else { print_next_step(file, plan.expires_ms, hint, excess.as_ref()) }
}

fn print_result_and_losses(plan: &FreePlan, excess: Option<&Excess>) {
    let (Selection { removals, complete, .. }, broker) = (&plan.selection, &plan.broker);
    let settings = text::settings_age(plan.settings_ms, plan.created_ms);
    if removals.is_empty() {
        let can = if *complete { "can" } else { "are known to" };
        return print_text(&format!("Broker {broker} has no segments that {can} be removed. {settings}"));
    }
    let segments = count(removals.iter().map(|removal| removal.segments.len()).sum::<usize>(), "segment");
    let amount = format!("{} in {segments} of {}", size(plan.bytes()), count(removals.len(), "partition"));
    let (effect, undo) = match &plan.move_to {
        None => {
            (format!("deletes {amount}"), "These deletions cannot be undone. `disk free --move-to DIR` keeps a copy.")
        }
        Some(to) => (
            format!("moves {amount} to {}", text::quoted(to)),
            "The segments can be restored only until the broker starts.",
        ),
    };
    print_text(&format!("On broker {broker}, the plan {effect}."));
    excess.iter().for_each(|excess| print_text(&excess.to_string()));
    let losses = [
        "The records past the retention below, whether or not they were consumed. Once this broker leads a partition, \
         the other replicas delete them too.",
        &format!(
            "{settings} If a retention was raised after that, add --topic with its new value, or --exclude the topic."
        ),
        undo,
    ];
    print_section(LOSSES_TITLE, &losses.map(|text| Block::Point(text.to_owned())));
}

fn print_topics(plan: &FreePlan) {
    let mut by_topic = BTreeMap::<_, Vec<&Removal>>::new();
    for removal in &plan.selection.removals {
        by_topic.entry((&removal.topic, removal.first_kept.is_none())).or_default().push(removal);
    }
    let bytes = |removals: &[&Removal]| removals.iter().map(|removal| removal.bytes()).sum::<u64>();
    let mut groups = Vec::from_iter(by_topic);
    groups.sort_by_key(|(_, removals)| Reverse(bytes(removals)));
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
    if !rows.is_empty() {
        println!("\nActions by topic:");
        print(&rows);
    }
}

fn print_rest(plan: &FreePlan) {
    let Selection { kept, largest, scanned_bytes, .. } = &plan.selection;
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    kept.iter().for_each(|(path, kept)| groups.entry((&kept.reason, &kept.message)).or_default().push(path));
    let lines = groups.iter().map(|((reason, message), paths)| format!("{reason}: {}: {message}", text::names(paths)));
    let mut blocks = Vec::from_iter(lines.map(Block::Point));
    if plan.bytes() <= scanned_bytes / 10 && !largest.is_empty() {
        let rows = largest.iter().map(|partition| vec![text::file_name(&partition.path), size(partition.bytes)]);
        let header = ["Largest partition", "Remaining"].map(str::to_owned).into();
        let more = "To free more, add --topic TOPIC:retention.ms=DURATION or --topic TOPIC:retention.bytes=SIZE.";
        blocks
            .extend([Block::Table { header, numeric: &[1], rows: rows.collect() }, Block::Paragraph(more.to_owned())]);
    }
    print_section(REST_TITLE, &blocks);
}
