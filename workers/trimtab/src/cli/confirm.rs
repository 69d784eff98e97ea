//! `confirm`: approves a scan that exceeded a safety limit.

use trimtab_runtime::journal::{Entry, RecordKind};

use super::args::ConfirmArgs;
use super::process::Process;
use super::text::count;
use super::{Context, Exit, runtime};

pub(crate) async fn confirm(context: &Context, args: ConfirmArgs) -> anyhow::Result<Exit> {
    let mut config = context.global.process_config()?;
    args.bus.apply(&mut config);
    let process = Process::open(config, runtime::instance_name()).await?;
    let journal = runtime::open_audit_log(&process.config, "confirm", process.clock.clone())?;
    let Some(stopped) = process.scans.gate(args.scan).await? else {
        anyhow::bail!(
            "cannot confirm scan {}: the store has no finished scan with this ID; check the ID and --nats",
            args.scan
        );
    };
    let body = serde_json::json!({ "scan": args.scan, "by": args.by, "why": stopped.stopped });
    let entry = Entry {
        kind: RecordKind::Confirm,
        id: args.scan.to_string(),
        subject: String::new(),
        trace_id: String::new(),
        body,
    };
    journal.write(entry).await?;
    let gate = process.scans.confirm(&stopped, &args.by).await?;
    println!("Confirmed: {} of scan {} may be executed.", count(gate.proposed.acts, "action"), args.scan);
    process.shut_down().await;
    Ok(Exit::Done)
}
