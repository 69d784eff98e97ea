//! `show`: prints a saved plan. It contacts no server.

use std::io::{BufWriter, Write};

use serde_json::json;
use trimtab_events::PlanItem;
use trimtab_events::internal::NameFilter;
use trimtab_events::names::{NameError, Pattern};
use trimtab_runtime::clock::{Clock, timestamp};
use trimtab_scanner::internal::view::{Action, Detail};
use trimtab_scanner::internal::{Excess, PlanFile, ReadError, find_excess};

use super::args::{RESOURCE_KINDS, ShowArgs};
use super::disk::kafka::{self, FreePlan};
use super::plan::ApplyHint;
use super::saved_plan::SavedPlan;
use super::table::{self, print_text};
use super::{Context, Exit};
use crate::api::execution::limited_totals;
use crate::error::Usage;

/// Selects the items to list.
pub(super) struct Filter<'a> {
    names: Vec<NameFilter>,
    /// The topics and streams of the subscribers in `names`. An expiry or a purge discards their messages too.
    logs: Vec<NameFilter>,
    kinds: &'a [String],
}

impl Filter<'_> {
    fn new(args: &ShowArgs) -> Result<Filter<'_>, NameError> {
        let subscribers =
            args.names.iter().map(|name| Pattern::parse_lenient(name)).filter(|name| name.subscription().is_some());
        Ok(Filter {
            names: args.names.iter().map(|name| NameFilter::parse(name)).collect::<Result<_, _>>()?,
            logs: subscribers.map(|name| NameFilter::parse(name.path())).collect::<Result<_, _>>()?,
            kinds: &args.kinds,
        })
    }

    pub(super) fn is_set(&self) -> bool {
        !self.names.is_empty() || !self.kinds.is_empty()
    }

    /// `names` are those of the resource and of its owner.
    pub(super) fn matches(&self, names: &[&str], kind: &str, verdict: &str) -> bool {
        let is_kind = |word: &String| {
            word == verdict || RESOURCE_KINDS.iter().any(|(known, kinds)| known == word && kinds.contains(&kind))
        };
        let logs = self.logs.iter().filter(|_| matches!(kind, "topic" | "log"));
        (self.names.is_empty()
            || self.names.iter().chain(logs).any(|filter| names.iter().any(|name| filter.matches(name))))
            && (self.kinds.is_empty() || self.kinds.iter().any(is_kind))
    }

    fn select(&self, file: &PlanFile) -> impl Iterator<Item = Result<PlanItem, ReadError>> {
        file.items().filter(|item| {
            let Ok(item) = item else { return true };
            let owner = item.reasons.first().and_then(|reason| reason.inputs.get("owner"));
            let names = [Some(item.subject.as_str()), owner.map(AsRef::as_ref)];
            self.matches(&Vec::from_iter(names.into_iter().flatten()), &item.kind, item.verdict.name())
        })
    }

    /// The title of a list with `listed` of `all` actions.
    pub(super) fn title(&self, listed: usize, all: u64) -> String {
        match self.is_set() {
            true => format!("Matching actions ({listed} of {all}; `apply` executes all)"),
            false => "Actions".to_owned(),
        }
    }
}

pub(crate) fn show(context: &Context, args: &ShowArgs) -> anyhow::Result<Exit> {
    let filter = Filter::new(args).map_err(|e| Usage(e.to_string()))?;
    let file = PlanFile::read(&args.plan)?;
    if let Some(plan) = FreePlan::decode(&file)? {
        return kafka::show(context, &file, &plan, &filter).map(|()| Exit::Done);
    }
    let saved = SavedPlan::decode(file)?;
    let (plan, notes) = (&saved.head.plan, &saved.head.notes);
    let hint = match ApplyHint::of(notes) {
        Some(hint) => hint,
        None => ApplyHint::new(&context.global.config_of(&plan.target)?),
    };
    let excess =
        find_excess(plan, notes, limited_totals(&saved.head, &saved.items.actions), saved.system, &hint.caps());
    notes.warnings.iter().for_each(crate::terminal::warn);
    plan.problems.iter().for_each(|problem| eprintln!("incomplete: {problem}"));
    if context.json() {
        write_json(&saved.file, excess.as_ref(), filter.select(&saved.file))?;
    } else {
        print_plan(&saved, &filter, excess.as_ref(), args.explain)?;
        if saved.items.actions.count() > 0 {
            print_next_step(&saved.file, plan.expires_ms, &hint, excess.as_ref())?;
        }
    }
    Ok(Exit::Done)
}

fn print_plan(plan: &SavedPlan, filter: &Filter<'_>, excess: Option<&Excess>, explain: bool) -> anyhow::Result<()> {
    let view = plan.view(if explain { Detail::Full } else { Detail::Brief });
    if filter.is_set() {
        println!("The result and the losses are those of the whole plan.");
    }
    table::print_result_and_losses(&view, excess);
    let (mut actions, mut others) = (Vec::new(), 0);
    for item in filter.select(&plan.file) {
        let item = item?;
        actions.extend(item.decision.as_ref().map(|decision| Action::new(&item, decision)));
        others += usize::from(item.decision.is_none());
    }
    actions.sort_unstable_by(|a, b| a.rank().cmp(&b.rank()));
    table::print_actions(&filter.title(actions.len(), plan.items.actions.count()), &actions, plan.system);
    if !filter.is_set() {
        table::print_rest(&view);
    } else if actions.len() + others == 0 {
        println!("\nNo item matches. `trimtab plan --explain NAME` also shows what is kept.");
    }
    if (explain && !actions.is_empty()) || ((explain || filter.is_set()) && others > 0) {
        println!("\n{}:", if explain { "Reasons" } else { "Matching items without an action" });
        for item in filter.select(&plan.file) {
            let item = Some(item?).filter(|item| explain || item.decision.is_none());
            item.iter().for_each(|item| table::print_explanation(item, view.plan.now_ms, plan.system));
        }
    }
    Ok(())
}

pub(super) fn print_next_step(
    file: &PlanFile,
    expires_ms: i64,
    hint: &ApplyHint,
    excess: Option<&Excess>,
) -> anyhow::Result<()> {
    let (digest, expiry) = (file.digest.short(), timestamp(expires_ms));
    let status = format!("The plan has the digest {digest}, and expires at {expiry:.0}.");
    println!();
    if Clock::system().now_ms() > expires_ms {
        print_text(&format!("The plan expired at {expiry:.0}. Create a new one."));
    } else if hint.has_address {
        hint.command(&file.path).print_apply(&status, &file.digest, excess)?;
    } else {
        print_text(&format!(
            "{status} It has no cluster address, so give `trimtab apply` one with --from or --config."
        ));
    }
    Ok(())
}

pub(super) fn write_json(
    file: &PlanFile,
    excess: Option<&Excess>,
    items: impl Iterator<Item = Result<impl serde::Serialize, ReadError>>,
) -> anyhow::Result<()> {
    let (mut out, digest) = (BufWriter::new(std::io::stdout().lock()), json!(file.digest));
    let limit = json!(excess.map(|(Excess::Limit(why) | Excess::Stop(why))| why));
    write!(out, r#"{{"digest":{digest},"exceeded_limit":{limit},"items":["#)?;
    for (index, item) in items.enumerate() {
        let item = serde_json::to_string(&item?)?;
        write!(out, "{}\n{}", if index == 0 { "" } else { "," }, trimtab_runtime::terminal::escape(&item))?;
    }
    writeln!(out, "\n]}}")?;
    Ok(out.flush()?)
}
