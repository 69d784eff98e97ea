//! `dead`: lists, retries and deletes dead letters.

use trimtab_bus::{DeadLetter, Published};
use trimtab_events::Event;
use trimtab_runtime::clock::timestamp;

use super::args::{DeadArgs, DeadCommand, use_context_as_bus};
use super::{Context, Exit, table};
use crate::error::Usage;
use crate::wiring;

pub(crate) async fn run(context: &Context, args: DeadArgs) -> anyhow::Result<Exit> {
    let mut config = context.global.process_config()?;
    use_context_as_bus(&mut config);
    args.bus.apply(&mut config);
    if config.nats.url.is_none() {
        let why = "`dead` requires --nats URL; without NATS, dead letters appear only in the log of their process";
        anyhow::bail!(Usage(why.to_owned()));
    }
    config.nats.create = false;
    let bus = wiring::open_backends(&config, &wiring::instance_name()).await?.bus;
    match args.command {
        DeadCommand::List { limit } => {
            let letters = bus.dead(limit).await?;
            if context.json() {
                for letter in &letters {
                    println!("{}", serde_json::to_string(letter)?);
                }
            } else {
                print_letters(&letters);
            }
            Ok(Exit::Done)
        }
        DeadCommand::Show { id } => {
            let Some(letter) = bus.letter(&id).await? else { anyhow::bail!(Usage(describe_missing(&id))) };
            if context.json() {
                println!("{}", serde_json::to_string(&letter)?);
            } else {
                print_letter(&letter);
            }
            Ok(Exit::Done)
        }
        DeadCommand::Retry { ids } => {
            let mut failed = 0;
            for id in &ids {
                let result = match bus.retry(id).await {
                    Ok(Some(Published::Outstanding)) => {
                        Err(format!("{id}: not requeued: another decision for the same resource is outstanding"))
                    }
                    Ok(Some(_)) => Ok(format!("{id}: requeued")),
                    Ok(None) => Err(describe_missing(id)),
                    Err(e) => Err(format!("{id}: {e}")),
                };
                failed += print_result(result);
            }
            Ok(exit_code(ids.len(), failed))
        }
        DeadCommand::Drop { ids } => {
            let mut failed = 0;
            for id in &ids {
                failed += print_result(match bus.forget(id).await {
                    Ok(true) => Ok(format!("{id}: deleted")),
                    Ok(false) => Err(describe_missing(id)),
                    Err(e) => Err(format!("{id}: {e}")),
                });
            }
            Ok(exit_code(ids.len(), failed))
        }
    }
}

fn describe_missing(id: &str) -> String {
    format!("dead letter {id} does not exist; see `trimtab dead list`")
}

/// Returns the number of failures: 0 or 1.
fn print_result(result: Result<String, String>) -> usize {
    match result {
        Ok(message) => println!("{message}"),
        Err(why) => {
            eprintln!("{why}");
            return 1;
        }
    }
    0
}

fn exit_code(all: usize, failed: usize) -> Exit {
    match failed {
        0 => Exit::Done,
        failed if failed == all => Exit::Failed,
        _ => Exit::Partial,
    }
}

fn print_letters(letters: &[DeadLetter]) {
    if letters.is_empty() {
        println!("No dead letters.");
        return;
    }
    let mut rows = table::table(&["ID", "TIME", "ROLE", "ATTEMPTS", "SUBJECT", "REASON"], &[0, 3]);
    for DeadLetter { id, role, why, tries, at_ms, event } in letters {
        let subject = Event::from_bytes(event.as_bytes()).map_or_else(|_| "(invalid event)".to_owned(), |e| e.subject);
        rows.add_row([
            id.clone(),
            timestamp(*at_ms).to_string(),
            role.clone(),
            tries.to_string(),
            subject,
            why.clone(),
        ]);
    }
    table::print(&rows);
}

fn print_letter(letter: &DeadLetter) {
    let DeadLetter { id, role, why, tries, at_ms, event } = letter;
    println!("id        {id}\ntime      {}\nrole      {role}\nattempts  {tries}\nreason    {why}\n", timestamp(*at_ms));
    let pretty =
        serde_json::from_str::<serde_json::Value>(event).and_then(|event| serde_json::to_string_pretty(&event));
    // A payload that is not JSON is printed as stored.
    println!("{}", pretty.unwrap_or_else(|_| event.clone()));
}
