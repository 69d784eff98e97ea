//! The current or last scan of a target, and whether the target is stopped.

use std::collections::BTreeMap;

use serde::Serialize;
use trimtab_events::Proposed;
use trimtab_runtime::clock::{Clock, ago, timestamp};
use trimtab_runtime::worker::Failure;
use uuid::Uuid;

use super::due_work::undone_work;
use super::problem::{Kind, Problem};
use crate::scans::recent::TargetScans;
use crate::scans::stops::Stops;
use crate::scans::{LEADER_SILENCE_MS, Scans};

#[derive(Serialize)]
pub struct TargetStatus {
    pub name: String,
    /// `none`, `running`, `stalled`, `finished`, `incomplete`, `stopped`, `confirmed` or `unknown`.
    pub state: &'static str,
    pub last_scan: Option<LastScan>,
}

#[derive(Serialize)]
pub struct LastScan {
    pub id: Uuid,
    /// The end of the scan, or its last heartbeat.
    pub updated: jiff::Timestamp,
    /// Known once the scan has ended.
    pub proposed: Option<Proposed>,
    /// The number of outcomes by status, as far as an audit worker has counted them.
    pub outcomes: BTreeMap<String, u64>,
}

/// Reads the scan of a target, and adds its problems.
pub async fn read_target(scans: &Scans, name: String, has_bus: bool, problems: &mut Vec<Problem>) -> TargetStatus {
    let (state, last_scan) = read_scan(scans, &name, has_bus, problems).await.unwrap_or_else(|error| {
        problems.push(Problem::unknown(&format!("the last scan of target {name}"), error));
        ("unknown", None)
    });
    TargetStatus { name, state, last_scan }
}

async fn read_scan(
    scans: &Scans,
    target: &str,
    has_bus: bool,
    problems: &mut Vec<Problem>,
) -> Result<(&'static str, Option<LastScan>), Failure> {
    let Some(leader) = scans.leader(target).await? else { return Ok(("none", None)) };
    let now_ms = Clock::system().now_ms();
    let (id, silent_ms) = (leader.scan.id, now_ms.saturating_sub(leader.at_ms));
    let gate = scans.gate(id).await?;
    problems.extend(undone_work(TargetScans { scans, target }, has_bus, now_ms).await?);
    let has_failed = TargetScans { scans, target }.recent().await?.failure.is_some_and(|(scan, _)| scan == id);
    let state = match &gate {
        Some(gate) if gate.closed().is_some() => "stopped",
        Some(gate) if gate.confirmed_by.is_some() => "confirmed",
        Some(gate) if gate.incomplete => "incomplete",
        Some(_) => "finished",
        None if has_failed && leader.ended => "incomplete",
        // Release 0.1.0 deleted the gate of an incremental scan that proposed nothing.
        None if leader.ended => "finished",
        None if silent_ms > LEADER_SILENCE_MS => {
            let message = format!(
                "scan {id} of target {target} has had no heartbeat for {}; check the scanners, or start a new scan",
                ago(silent_ms)
            );
            problems.push(Problem::new(Kind::ScanStalled, Some(target), &message));
            "stalled"
        }
        None => "running",
    };
    let (proposed, outcomes) = (gate.map(|gate| gate.proposed), scans.tally(id).await?.statuses);
    Ok((state, Some(LastScan { id, updated: timestamp(leader.at_ms), proposed, outcomes })))
}

/// The stops of the `selected` targets, or of all if it is empty.
pub async fn stopped_targets(scans: &Scans, selected: &[String]) -> Vec<Problem> {
    match Stops(scans).all().await {
        Ok(stops) => stops
            .iter()
            .filter(|stop| selected.is_empty() || selected.contains(&stop.target))
            .map(|stop| Problem::new(Kind::TargetStopped, Some(&stop.target), &stop.to_string()))
            .collect(),
        Err(error) => vec![Problem::unknown("the list of stopped targets", error)],
    }
}
