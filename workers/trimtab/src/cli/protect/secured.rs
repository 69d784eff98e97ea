//! Tells whether Pulsar's own policies keep what a new protection covers. It reads through a plan, for the plan's guards.

use std::time::Duration;

use anyhow::ensure;
use trimtab_events::internal::count;
use trimtab_events::names::{Pattern, PatternSet};
use trimtab_events::{PlanItem, Scope};
use trimtab_policy::internal::load::advice::{Advice, UnsecuredHolds};
use trimtab_policy::not_evaluated;
use trimtab_runtime::internal::systems::PULSAR;
use trimtab_state::internal::NameCheck;
use trimtab_target_api::internal::response_timeout;

use crate::api::Client;
use crate::cli::Context;
use crate::cli::table::{print_unsecured, printable};
use crate::config::ProcessConfig;
use crate::error::describe_error;

/// A user waits for the result.
const TIME_LIMIT: Duration = Duration::from_secs(15);

/// The result for the topics that a name covers.
#[derive(Default)]
struct Checked {
    topics: u64,
    unsecured: UnsecuredHolds,
    is_partial: bool,
}

/// Prints the result for one target. The protection must be stored already.
pub(super) async fn report(context: &Context, mut config: ProcessConfig, subject: &str, name: &NameCheck) {
    if config.system.cluster() != PULSAR || !config.system.accepts_name(subject) {
        return;
    }
    config.system = PULSAR;
    let target = config.target();
    let print_unchecked = |cause: &str| {
        print_wrapped!(
            "trimtab has not checked whether the brokers of target {target} would delete the data by their own \
             policies{cause}. `trimtab plan` checks that, and prints the commands that secure it."
        );
    };
    let pattern = Pattern::parse_lenient(subject);
    // The admin API shows subscriptions only in a woken namespace, and the check of the name wakes none.
    let plan_sees_more = pattern.subscription().is_some() && config.pulsar.reads_admin_api();
    match name {
        NameCheck::NoMatch => {}
        NameCheck::NotChecked(_) if !plan_sees_more => print_unchecked(""),
        _ => match check(context, &config, &pattern).await {
            Err(e) => print_unchecked(&format!(" ({})", printable(&describe_error(&e)))),
            Ok(Checked { topics, unsecured, is_partial }) => {
                if !unsecured.is_empty() {
                    eprintln!("warning: the brokers of target {target} may still delete {}", printable(subject));
                    print_unsecured(&unsecured);
                }
                if is_partial {
                    print_unchecked(" (some topics could not be read)");
                } else if unsecured.is_empty() {
                    let basis =
                        if config.pulsar.scan_calls_brokers() { "" } else { ", given the configured broker defaults" };
                    print_wrapped!(
                        "The policies of target {target} keep the data too ({}){basis}.",
                        count(topics, "topic")
                    );
                }
            }
        },
    }
}

async fn check(context: &Context, config: &ProcessConfig, pattern: &Pattern) -> anyhow::Result<Checked> {
    let (stop, limit) = (context.stop.child_token(), response_timeout(TIME_LIMIT));
    let client = Client::of(config.clone(), &stop);
    let mut planning = Box::pin(plan(&client, pattern));
    if let Ok(checked) = tokio::time::timeout(limit, &mut planning).await {
        return checked;
    }
    // A stopped scan releases what it woke; a dropped one cannot.
    stop.cancel();
    planning.await.map_err(|_| anyhow::anyhow!("that takes more than {} s", limit.as_secs()))
}

async fn plan(client: &Client, pattern: &Pattern) -> anyhow::Result<Checked> {
    let mut checked = Checked::default();
    let covered = PatternSet::new(vec![(pattern.clone(), ())])?;
    let mut each = |item: PlanItem| {
        if item.kind == "topic" && !covered.matching(&item.subject, &[]).is_empty() {
            checked.topics += u64::from(!item.subject.contains("/__change_events"));
            checked.is_partial |= not_evaluated(&item.reasons).is_some() && Advice::of(&item.reasons).is_none();
            checked.unsecured.add(&item);
        }
    };
    let scanned = client.scan(&scope_of(pattern.path()), false, true, &mut each).await?;
    checked.is_partial |= scanned.has_read_errors();
    ensure!(checked.topics > 0, "no topic could be read");
    Ok(checked)
}

/// A small scope that contains everything that a protection of `path` covers.
fn scope_of(path: &str) -> Scope {
    let is_literal = |segment: &&str| !segment.contains(['*', '?', '[', '{', '\\']);
    let literal: Vec<_> = path.splitn(3, '/').take_while(is_literal).collect();
    let mut scope = Scope::default();
    match literal[..] {
        [_, _, _] => scope.topic = Some(format!("persistent://{path}")),
        [tenant, namespace] => scope.namespace = Some(format!("{tenant}/{namespace}")),
        [tenant] if tenant != path => scope.tenant = Some(tenant.to_owned()),
        _ => {
            let paths = [path.to_owned(), format!("public/default/{path}")];
            scope.include =
                paths.iter().flat_map(|one| ["", "/**", "-partition-*"].map(|end| one.clone() + end)).collect();
        }
    }
    scope
}
