//! `dead`: lists, retries and deletes dead letters.

use anyhow::{Context as _, bail};
use trimtab_bus::{DeadLetter, Published};
use trimtab_events::Event;
use trimtab_runtime::clock::timestamp;

use super::args::{DeadArgs, DeadCommand, use_context_as_bus};
use super::{Context, Exit, table};
use crate::error::{Usage, describe_error};
use crate::terminal::layout::Width;
use crate::wiring;

pub(crate) async fn run(context: &Context, args: DeadArgs) -> anyhow::Result<Exit> {
    let mut config = context.global.process_config()?;
    use_context_as_bus(&mut config);
    args.bus.apply(&mut config);
    if config.nats.url.is_none() {
        let why = "`dead` requires --nats URL; without NATS, dead letters appear only in the log of their process";
        bail!(Usage(why.to_owned()));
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
            let Some(letter) = bus.letter(&id).await? else { bail!(Usage(describe_missing(&id))) };
            if context.json() {
                println!("{}", serde_json::to_string(&letter)?);
            } else {
                print_letter(&letter);
            }
            Ok(Exit::Done)
        }
        DeadCommand::Retry { ids } => {
            let retry = async |id: &str| match bus.retry(id).await.with_context(|| id.to_owned())? {
                Some(Published::Outstanding) => {
                    bail!("{id}: not requeued: another decision for the same resource is outstanding")
                }
                published => Ok(published.is_some()),
            };
            Ok(change_each(&ids, "requeued", retry).await)
        }
        DeadCommand::Drop { ids } => {
            Ok(change_each(&ids, "deleted", async |id| bus.forget(id).await.with_context(|| id.to_owned())).await)
        }
    }
}

fn describe_missing(id: &str) -> String {
    format!("dead letter {id} does not exist; see `trimtab dead list`")
}

/// `change` returns whether the letter exists.
async fn change_each(ids: &[String], done: &str, change: impl AsyncFn(&str) -> anyhow::Result<bool>) -> Exit {
    let mut failed = ids.len();
    for id in ids {
        match change(id).await {
            Ok(true) => {
                println!("{id}: {done}");
                failed -= 1;
            }
            Ok(false) => eprintln!("{}", describe_missing(id)),
            Err(e) => eprintln!("{}", describe_error(&e)),
        }
    }
    match failed {
        0 => Exit::Done,
        failed if failed == ids.len() => Exit::Failed,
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
            format!("{:.0}", timestamp(*at_ms)),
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
    let (role, reason) = (table::printable(role), Width::of_stdout().wrap("reason    ", &table::printable(why)));
    println!("id        {id}\ntime      {}\nrole      {role}\nattempts  {tries}\n{reason}\n", timestamp(*at_ms));
    let pretty =
        serde_json::from_str::<serde_json::Value>(event).and_then(|event| serde_json::to_string_pretty(&event));
    // A payload that is not JSON is printed as stored.
    println!("{}", pretty.unwrap_or_else(|_| event.clone()));
}
