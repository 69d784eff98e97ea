//! Tells whether Pulsar's own policies keep what a new protection covers. It reads through a plan, for the plan's guards.

use std::time::Duration;

use anyhow::ensure;
use trimtab_events::internal::{FromJson, count};
use trimtab_events::names::{Pattern, PatternSet};
use trimtab_events::{PlanItem, Scope};
use trimtab_policy::internal::load::advice::{Advice, UnsecuredHolds};
use trimtab_policy::not_evaluated;
use trimtab_runtime::clock::Clock;
use trimtab_scanner::plan::Spool;
use trimtab_state::internal::NameCheck;
use trimtab_target_api::internal::response_timeout;

use crate::cli::Context;
use crate::cli::planning::{PlanSession, ScanRequest, connect, open_evidence_log};
use crate::cli::table::{print_unsecured, printable};
use crate::config::{ProcessConfig, System};
use crate::error::{describe_error, unless_stopped};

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
    if !matches!(config.system, System::Pulsar | System::Bookkeeper) || !config.system.accepts_name(subject) {
        return;
    }
    config.system = System::Pulsar;
    let target = config.target();
    let print_unchecked = |cause: &str| {
        println!(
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
                    println!("The policies of target {target} keep the data too ({}){basis}.", count(topics, "topic"));
                }
            }
        },
    }
}

async fn check(context: &Context, config: &ProcessConfig, pattern: &Pattern) -> anyhow::Result<Checked> {
    let (stop, limit) = (context.stop.child_token(), response_timeout(TIME_LIMIT));
    let session = PlanSession::open(std::slice::from_ref(config), false, &stop).await?;
    let checked = {
        let mut planning = Box::pin(plan(&session, config, pattern));
        match tokio::time::timeout(limit, &mut planning).await {
            Ok(checked) => checked,
            Err(_) => {
                // A stopped scan releases what it woke; a dropped one cannot.
                stop.cancel();
                planning.await.map_err(|_| anyhow::anyhow!("that takes more than {} s", limit.as_secs()))
            }
        }
    };
    session.close().await;
    checked
}

async fn plan(session: &PlanSession, config: &ProcessConfig, pattern: &Pattern) -> anyhow::Result<Checked> {
    let evidence_log = open_evidence_log(std::slice::from_ref(config))?;
    let live = unless_stopped(&session.stop, connect(config, evidence_log.as_ref())).await?;
    let (mut spool, mut checked) = (Spool::new()?, Checked::default());
    let request = ScanRequest {
        config,
        inventory: live.inventory.clone(),
        live: Some(&live),
        scope: &scope_of(pattern.path()),
        now_ms: Clock::system().now_ms(),
        explain: true,
        spool: Some(&mut spool),
        shows_progress: false,
    };
    checked.is_partial = session.scan(request).await?.0.has_read_errors();
    let covered = PatternSet::new(vec![(pattern.clone(), ())])?;
    for line in spool.lines()? {
        let item = PlanItem::from_json(&line?)?;
        if item.kind == "topic" && !covered.matching(&item.subject, &[]).is_empty() {
            checked.topics += u64::from(!item.subject.contains("/__change_events"));
            checked.is_partial |= not_evaluated(&item.reasons).is_some() && Advice::of(&item.reasons).is_none();
            checked.unsecured.add(&item);
        }
    }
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
