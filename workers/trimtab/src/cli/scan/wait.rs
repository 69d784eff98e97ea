//! `scan --wait`: requests a scan, waits for its end and prints the result.

use std::io::IsTerminal;
use std::pin::pin;

use futures::future::{Either, select};
use trimtab_events::{Scope, Trigger};
use trimtab_runtime::internal::systems::Profile;
use trimtab_state::internal::status::{Kind, diagnose};
use trimtab_state::scans::Gate;

use crate::cli::progress::show_stored_during;
use crate::cli::run::with_notes;
use crate::cli::status::{Patience, read_pipeline};
use crate::cli::{Context, Exit, table};
use crate::process::Process;

pub(super) async fn scan_and_wait(context: &Context, process: &Process, scope: Scope) -> anyhow::Result<Exit> {
    let target = process.config.target();
    let scan = process.triggers().scan(scope, Trigger::Cli).await?;
    let once = process.single_scan().inner;
    let mut scanning = pin!(show_stored_during(once.wait_for_end(scan), &process.scans, &process.config, Some(scan)));
    let mut checking =
        pin!(async { diagnose(&read_pipeline(&process.backends, Patience::Brief).await, &[target.to_owned()].into()) });
    let (gate, problems) = match select(&mut scanning, &mut checking).await {
        Either::Left((gate, _)) => (gate?, None),
        Either::Right((problems, _)) => {
            // These can keep the scan from starting, so they cannot wait for its end.
            let (urgent, later): (Vec<_>, _) = problems.into_iter().partition(|one| one.role == Some("scanner"));
            urgent.iter().for_each(|problem| eprintln!("warning: {}", problem.message));
            if !urgent.is_empty() {
                eprintln!("Waiting for scan {scan} of target {target}. It stays queued if you interrupt this command.");
            }
            (scanning.await?, Some(later))
        }
    };
    let Some(gate) = gate else { return Ok(Exit::Partial) };
    // The request may have been merged into another scan.
    let scan = gate.scan.id;
    let problems = match problems {
        Some(problems) => problems,
        None => checking.await,
    };
    // The result lists misconfigurations. A role that is down or paused only delays the actions.
    let (misconfigured, delays): (Vec<_>, Vec<_>) =
        problems.into_iter().partition(|problem| matches!(problem.kind, Kind::DifferentRules | Kind::UntrustedKey));
    let (name, has_problems) = (process.config.section_name(), !misconfigured.is_empty() || !delays.is_empty());
    let mut warnings = process.scans.warnings(target, scan).await?;
    if let Some(name) = name {
        warnings.iter_mut().for_each(|warning| *warning = format!("target {name}: {warning}"));
    }
    warnings.extend(misconfigured.into_iter().map(|problem| problem.message));
    warnings.iter().for_each(crate::terminal::warn);
    delays.into_iter().for_each(|problem| crate::terminal::warn(problem.message));
    let summary = process.scans.summary(target, scan).await?;
    let result = TargetGate { target: name, gate: &gate };
    let json = with_notes(&result, &warnings, summary.as_ref().map(|summary| &summary.accounting))?;
    let text = describe(&gate, name, process.config.system, has_problems);
    if context.json() {
        println!("{json}");
    } else if std::io::stdout().is_terminal() {
        print_wrapped!("{text}");
    } else {
        // Release 0.1.0 printed JSON in text mode too, and programs may parse it.
        println!("{json}");
        eprintln!("{text}");
    }
    Ok(if gate.closed().is_some() { Exit::Stopped } else { Exit::Done })
}

#[derive(serde::Serialize)]
struct TargetGate<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    target: Option<&'a str>,
    #[serde(flatten)]
    gate: &'a Gate,
}

fn describe(gate: &Gate, target: Option<&str>, system: &Profile, has_problems: bool) -> String {
    let (id, of_target) = (gate.scan.id, target.map(|name| format!(" of target {name}")).unwrap_or_default());
    let mut text = format!("Scan {id}{of_target} finished: {}.", table::proposed(gate.proposed, system));
    if gate.incomplete {
        text += "\nThe scan is incomplete; the scanner's log names what could not be read.";
    }
    if let Some(why) = gate.closed() {
        text +=
            &format!("\nThe scan is stopped: {why}.\nTo review its actions:\n  trimtab confirm {id} --list --nats URL");
        text += &format!("\nTo approve the scan:\n  trimtab confirm {id} --by NAME --nats URL");
    } else if gate.proposed.acts > 0 && has_problems {
        text += "\nThe actions may not run until the problems above are solved; `trimtab status` shows what remains.";
    } else if gate.proposed.acts > 0 {
        text += "\nThe executors run the actions next; `trimtab audit list` on their host shows the outcomes.";
    }
    text
}
