//! One process: its store, its target, and the workers that it runs. Every command builds them here.

use std::collections::HashSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use futures::future::OptionFuture;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{info, warn};
use trimtab_bus::{Bus, Role, SqliteStore};
use trimtab_events::{Protection, Scope};
use trimtab_targets::Inventory;

use super::Usage;
use super::credentials_check::CredentialsCheck;
use super::runtime::{self, Live, StoreAccess, Wires};
use crate::config::{ConfigError, FullConfig, RunMode, System, secret};
use crate::http::{self, Check, Served};
use crate::watched::Watched;
use trimtab_audit::Audit;
use trimtab_audit::notify::Notify;
use trimtab_console::{Access, Console, ConsoleParts, Hands};
use trimtab_decider::Decider;
use trimtab_executor::Executor;
use trimtab_executor::ExecutorParts;
use trimtab_recovery_worker::{FOLDER, Place};
use trimtab_runtime::clock::Clock;
use trimtab_runtime::journal::Journal;
use trimtab_runtime::metrics::Metrics;
use trimtab_runtime::sign::{Signer, Trusted};
use trimtab_runtime::worker::{self, LoopOptions, Out};
use trimtab_scanner::Scanner;
use trimtab_scanner::ScannerParts;
use trimtab_scanner::follow::{FollowState, Follower, FollowerParts};
use trimtab_scanner::once::Once;
use trimtab_scanner::plan::Planner;
use trimtab_scanner::triggers::Triggers;
use trimtab_state::activity::Activity;
use trimtab_state::cluster;
use trimtab_state::protections::Wishes;
use trimtab_state::quota::{Limited, Paced, Share, Sharing};
use trimtab_state::scans::Scans;

/// Pages that a decider works on at once. Most of its time it waits for the bus.
const PAGES_AT_ONCE: usize = 16;

/// Shards that a scanner reads at once, and requests that it looks at meanwhile. They share its part of the operations.
const SHARDS_AT_ONCE: usize = 4;

/// The longest from being told to stop until the process has ended. Workers may go on for 25 s with what they began; what is left of it is
/// for handing back what nobody began. docs/operating.md, `--help` and the manifests in deploy/kubernetes name it.
const DRAIN: Duration = Duration::from_secs(30);

/// How long a command waits for the store to renew its rate limit quota. Long enough for a NATS leader election.
const QUOTA_TIMEOUT: Duration = Duration::from_secs(20);

/// What a console's plans are made from.
pub(crate) struct Source {
    /// What makes them.
    pub(crate) planner: Option<Planner>,
    /// The moment that ages count from, where it is not the present.
    pub(crate) now_ms: Option<i64>,
    /// Again after this time.
    pub(crate) every: Option<Duration>,
}

/// What is told of a process.
pub(crate) struct Told<'a> {
    /// The role, or what it does.
    pub(crate) name: &'static str,
    /// A queue that it may look at, which tells whether the bus answers.
    pub(crate) queue: Role,
    /// Whether it needs the store.
    pub(crate) store: bool,
    /// The target, where it needs one.
    pub(crate) live: Option<&'a Live>,
    /// How following changes goes, where it does.
    pub(crate) follow: Option<FollowState>,
}

fn check<F>(name: &'static str, find: impl Fn() -> F + Send + Sync + 'static) -> Check
where
    F: Future<Output = Result<(), String>> + Send + 'static,
{
    Check { name, find: Arc::new(move || Box::pin(find())) }
}

/// Workers of one process, with everything they need.
pub(crate) struct Process {
    pub(crate) config: FullConfig,
    pub(crate) instance: String,
    pub(crate) clock: Clock,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) wires: Wires,
    pub(crate) scans: Scans,
    pub(crate) stop: CancellationToken,
    pub(crate) tasks: TaskTracker,
    /// Cancelled once what was begun has ended: until then others are told how it goes.
    pub(crate) ended: CancellationToken,
    pub(crate) tellers: TaskTracker,
    shares: Vec<Arc<Share>>,
    /// What keeps the shares, and ends it.
    keeping: TaskTracker,
    sharing: CancellationToken,
    /// The process ends once its queue had nothing for so long.
    pub(crate) exit_when_idle: Option<Duration>,
    /// The exclusions of the command or plan, which also bind the executor.
    pub(crate) exclusions: Vec<String>,
    /// Set by [`Process::select_cluster`].
    pub(crate) fingerprint: Vec<String>,
}

impl Process {
    pub(crate) async fn open(config: FullConfig, instance: String) -> anyhow::Result<Process> {
        let wires = runtime::wires(&config, &instance).await?;
        Ok(Process::new(config, instance, wires))
    }

    /// A process that uses the configured store and publishes no events.
    pub(crate) async fn open_store(config: FullConfig, access: StoreAccess) -> anyhow::Result<Process> {
        let instance = runtime::instance();
        let wires = runtime::store_only(&config, &instance, access).await?;
        Ok(Process::new(config, instance, wires))
    }

    fn new(config: FullConfig, instance: String, wires: Wires) -> Process {
        let scans = Scans::new(wires.store.clone());
        Process {
            config,
            instance,
            clock: Clock::system(),
            metrics: Arc::new(Metrics::new()),
            wires,
            scans,
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
            ended: CancellationToken::new(),
            tellers: TaskTracker::new(),
            shares: Vec::new(),
            keeping: TaskTracker::new(),
            sharing: CancellationToken::new(),
            exit_when_idle: None,
            exclusions: Vec::new(),
            fingerprint: Vec::new(),
        }
    }

    pub(crate) fn triggers(&self) -> Triggers {
        Triggers::new(self.wires.bus.clone(), self.config.target(), self.clock.clone(), &self.instance)
            .with_scope_check(runtime::scope_check(&self.config))
    }

    pub(crate) fn activity(&self) -> Activity {
        Activity::new(self.wires.store.clone(), self.config.cluster())
    }

    /// What makes plans of the configured target. With `remember` they are sightings: where no scanner makes any.
    pub(crate) fn planner(&self, inventory: Arc<dyn Inventory>, remember: bool) -> anyhow::Result<Planner> {
        let (config, policy) = (&self.config, self.config.policy()?);
        let orphans = config.system == System::Bookkeeper;
        Ok(Planner {
            inventory,
            policy,
            target: config.target().to_owned(),
            cluster: config.cluster().to_owned(),
            orphans,
            store: Some(self.wires.store.clone()),
            remember,
            valid: config.decision_valid,
        })
    }

    /// The console of this process, where it has an HTTP server.
    pub(crate) fn console(
        &self,
        source: Source,
        scope: Scope,
        journal: Arc<Journal>,
        hands: Hands,
    ) -> anyhow::Result<Option<Arc<Console>>> {
        let Some(listen) = self.config.http.listen else { return Ok(None) };
        if self.config.http.token_file.is_some() && !self.config.console.asks_who() {
            // Who wants a token for webhooks does not mean to let anybody on this machine approve plans.
            let why = "http.token_file is set, and the console would ask nobody: set console.tokens_file as well (make a line with \
                       `trimtab console token`)";
            anyhow::bail!(Usage(why.to_owned()));
        }
        let access = Access::new(&self.config.console, listen, self.clock.clone()).map_err(Usage)?;
        let state = self.config.state_dir()?;
        let parts = ConsoleParts {
            target: self.config.target().to_owned(),
            planner: source.planner,
            scope,
            now_ms: source.now_ms,
            every: source.every,
            folder: state.join("console"),
            audit: state.join("audit"),
            scans: self.scans.clone(),
            activity: self.activity(),
            recoveries: match self.config.nats.url {
                Some(_) => Place::Store(self.wires.store.clone()),
                None => Place::Folder(state.join(FOLDER)),
            },
            bus: self.wires.bus.clone(),
            journal,
            hands,
            caps: self.config.caps,
            trace_link: self.config.telemetry.trace_link.clone(),
            access,
            clock: self.clock.clone(),
            stop: self.stop.clone(),
            tasks: self.tasks.clone(),
        };
        Ok(Some(Console::start_for(self.config.system, parts)?))
    }

    pub(crate) fn once(&self) -> Once {
        Once {
            bus: self.wires.bus.clone(),
            scans: self.scans.clone(),
            triggers: self.triggers(),
            stop: self.stop.clone(),
        }
    }

    pub(crate) fn out(&self) -> Out {
        Out::new(self.wires.bus.clone())
    }

    pub(crate) fn start(&self, worker: Arc<dyn worker::Worker>, at_once: usize) {
        let options = LoopOptions { at_once, exit_when_idle: self.exit_when_idle, ..LoopOptions::default() };
        let bus: Arc<dyn Bus> = self.wires.bus.clone();
        self.tasks.spawn(worker::run(worker, bus, options, self.metrics.clone(), self.stop.clone()));
    }

    /// Selects the history of the cluster behind `inventory`. Call it once, before any
    /// worker starts. A process that writes history or marks must `register` the cluster.
    pub(crate) async fn select_cluster(&mut self, inventory: &dyn Inventory, register: bool) -> anyhow::Result<()> {
        let fingerprint = cluster::read_fingerprint(inventory).await?;
        let store = self.wires.store.clone();
        self.wires.store = cluster::store_of(store, self.config.cluster(), inventory, &fingerprint, register).await?;
        self.scans = Scans::new(self.wires.store.clone());
        self.fingerprint = fingerprint;
        Ok(())
    }

    /// Has this process keep the cluster's limits together with all others: of metadata operations, and of calls where it makes any.
    pub(crate) async fn share(&mut self, live: &Live, role: &str, calls: bool) -> anyhow::Result<()> {
        // A state folder is used by one process at a time: the next one has the share of one that was killed.
        let alone = !self.config.has_shared_store();
        let member = if alone { role.to_owned() } else { format!("{role}.{}", self.instance) };
        let rate = self.config.limits.metadata_rate;
        let metadata: Arc<dyn Limited> = Arc::new(Paced { pace: live.pace.clone(), limit: rate });
        let mut all = if rate > 0.0 { vec![("metadata", metadata)] } else { Vec::new() };
        all.extend(live.calls.iter().filter(|_| calls).cloned());
        for (what, limited) in all {
            let key = format!("{what}.{}", self.config.cluster());
            let share = Share::new(self.wires.store.clone(), &key, &member, limited, self.clock.clone())?;
            share.speak().await?;
            let share = Arc::new(share);
            self.shares.push(share.clone());
            let sharing = self.sharing.clone();
            self.keeping.spawn(async move {
                tokio::select! { () = sharing.cancelled() => {}, () = share.keep() => {} }
                if let Err(e) = share.leave().await {
                    warn!(error = %e, "a share of a limit was not given back; it is free again in ten seconds");
                }
            });
        }
        Ok(())
    }

    /// Runs the work of a command that must end. Without the store its quota expires, and the work would wait forever.
    pub(crate) async fn while_store_answers<T>(&self, work: impl Future<Output = T>) -> anyhow::Result<T> {
        let expired = async {
            while self.shares.iter().all(|share| share.expired_for() < QUOTA_TIMEOUT) {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        };
        tokio::select! {
            result = work => Ok(result),
            () = expired => {
                let store = runtime::describe_store(&self.config)?;
                anyhow::bail!("{store} stopped renewing the rate limit quota; restore the store and repeat the command")
            }
        }
    }

    /// Starts the scanner.
    pub(crate) fn start_scanner(&self, live: &Live) -> anyhow::Result<()> {
        let name = self.config.target();
        let cluster = self.config.cluster();
        let parts = ScannerParts {
            target: name.to_owned(),
            cluster: cluster.to_owned(),
            inventory: live.inventory.clone(),
            policy: self.config.policy()?,
            caps: self.config.caps,
            follow: self.config.follow.enabled.then(|| self.config.follow_every()),
            store: self.wires.store.clone(),
            clock: self.clock.clone(),
            instance: self.instance.clone(),
            metrics: self.metrics.clone(),
        };
        let every = if self.config.follow.enabled { Some(self.config.follow_every()) } else { self.config.every };
        self.metrics.scans_every(every);
        self.start(Arc::new(Scanner::new(parts)), SHARDS_AT_ONCE);
        Ok(())
    }

    /// Starts to follow changes, if it is configured.
    pub(crate) fn start_follower(&self, live: &Live) -> Option<FollowState> {
        if !self.config.follow.enabled {
            return None;
        }
        let follower = Follower::new(FollowerParts {
            target: self.config.target().to_owned(),
            inventory: live.inventory.clone(),
            triggers: self.triggers(),
            store: self.wires.store.clone(),
            clock: self.clock.clone(),
            instance: self.instance.clone(),
            interval: self.config.follow.interval,
            every: self.config.follow_every(),
        });
        let state = follower.state();
        self.tasks.spawn(follower.run(self.stop.clone()));
        Some(state)
    }

    /// How often the timer asks for a full scan: whoever follows changes does that by itself.
    pub(crate) fn timer_every(&self) -> Option<Duration> {
        self.config.every.filter(|_| !self.config.follow.enabled)
    }

    pub(crate) fn start_decider(&self, signer: Signer) -> anyhow::Result<()> {
        let policy = self.config.policy()?;
        let decider = Decider::new(policy, signer, self.clock.clone(), &self.instance, self.metrics.clone());
        self.start(Arc::new(decider), PAGES_AT_ONCE);
        Ok(())
    }

    /// Refuses to act if a state directory has an unexpired protection that this process's store lacks. That happens
    /// when `protect` and the acting command were given different stores.
    pub(crate) async fn require_protections_of(&self, directory: &Path) -> anyhow::Result<()> {
        let file = directory.join(runtime::STORE_FILE);
        if !file.exists() {
            return Ok(());
        }
        let other = Activity::new(Arc::new(SqliteStore::open_shared(&file)?), self.config.cluster());
        let (theirs, own) = (other.protections().await?, self.activity().protections().await?);
        let active = |one: &&Protection| one.until_ms.is_none_or(|until| self.clock.now_ms() < until);
        let own: HashSet<&String> = own.iter().filter(active).map(|one| &one.subject).collect();
        let Some(missing) = theirs.iter().filter(active).find(|one| !own.contains(&one.subject)) else { return Ok(()) };
        anyhow::bail!(Usage(format!(
            "{:?} is protected in {}, but this command uses {}; use the same store, or move the protection with `trimtab protect`",
            missing.subject,
            file.display(),
            runtime::describe_store(&self.config)?
        )))
    }

    /// Builds the executor of any command, and verifies the actions that a crash left open.
    pub(crate) async fn executor(
        &self,
        live: &Live,
        journal: Arc<Journal>,
        trusted: Trusted,
        signer: Signer,
        out: &Out,
    ) -> anyhow::Result<Arc<Executor>> {
        self.activity().protections().await.context("cannot read the protections, so no action runs")?;
        if self.config.nats.url.is_some() {
            self.require_protections_of(&self.config.state_dir()?).await?;
        }
        let parts = ExecutorParts {
            target: self.config.target().to_owned(),
            inventory: live.inventory.clone(),
            act: live.act.clone(),
            policy: self.config.policy()?.with_exclusions(&self.exclusions)?,
            caps: self.config.caps,
            mode: self.config.mode.into(),
            scans: self.scans.clone(),
            activity: self.activity(),
            journal,
            trusted,
            signer,
            clock: self.clock.clone(),
            instance: self.instance.clone(),
        };
        let executor = Executor::for_cluster(parts, runtime::unique_identity(&self.config, &self.fingerprint))?;
        let closed = executor.close_open_intents(out).await?;
        if closed > 0 {
            warn!(
                acts = closed,
                "acts that were under way when the last executor ended have been judged by the metadata"
            );
        }
        Ok(Arc::new(executor))
    }

    /// Starts an executor that takes decisions from the bus.
    pub(crate) async fn start_executor(
        &self,
        live: &Live,
        journal: Arc<Journal>,
        trusted: Trusted,
        signer: Signer,
    ) -> anyhow::Result<Arc<Executor>> {
        let executor = self.executor(live, journal, trusted, signer, &self.out()).await?;
        let worker = Arc::new(Sharing { worker: executor.clone(), shares: self.shares.clone() });
        self.start(worker, self.config.limits.acts_at_once.max(1));
        Ok(executor)
    }

    pub(crate) fn start_audit(&self, journal: Arc<Journal>, outcomes: bool, trusted: Trusted) -> anyhow::Result<()> {
        self.start(Arc::new(self.audit(journal, outcomes, trusted)?), 16);
        Ok(())
    }

    /// Builds the worker that records notices and sends them to the configured webhook.
    pub(crate) fn audit(&self, journal: Arc<Journal>, outcomes: bool, trusted: Trusted) -> anyhow::Result<Audit> {
        let notify = self.config.notify.webhook.as_deref().map(|webhook| {
            let token = self.config.notify.token_file.as_deref().map(secret).transpose()?;
            Notify::new(webhook, token).map_err(ConfigError)
        });
        let audit =
            Audit::new(journal, outcomes, trusted, self.scans.clone(), self.metrics.clone(), notify.transpose()?)?;
        Ok(audit)
    }

    /// Tells others how this process is: as a micro service over NATS, and by the HTTP server, if one is configured.
    pub(crate) async fn tell(
        &self,
        registry: prometheus::Registry,
        told: Told<'_>,
        triggers: Option<Triggers>,
        journal: Option<Arc<Journal>>,
        console: Option<Arc<Console>>,
    ) -> anyhow::Result<()> {
        let checks = self.checks(&told);
        trimtab_runtime::metrics::BUILD.level().set(1.0, &[env!("CARGO_PKG_VERSION"), told.name]);
        let watched = Watched {
            bus: self.wires.bus.clone(),
            // Who does everything takes from every queue.
            queues: if told.name == "run" { Role::ALL.to_vec() } else { vec![told.queue] },
            scans: told.store.then(|| (self.scans.clone(), self.config.target().to_owned())),
            follows: told.follow.is_some(),
            checks: checks.clone(),
        };
        let ended = self.ended.clone();
        self.tellers.spawn(async move { ended.run_until_cancelled(watched.keep()).await });
        #[cfg(feature = "nats")]
        if let Some(nats) = &self.wires.nats {
            let status = crate::micro::Status {
                role: told.name,
                instance: self.instance.clone(),
                target: self.config.target().to_owned(),
                checks: checks.clone(),
            };
            let policy = self.config.policy().ok().map(|policy| policy.hash().to_owned());
            self.tellers.spawn(crate::micro::serve_with_policy(nats.client(), status, policy, self.ended.clone()));
        }
        // After the server listens: who is told that this runs may ask it at once.
        let systemd = crate::systemd::tell(self.stop.clone(), self.ended.clone());
        let Some(address) = self.config.http.listen else {
            self.tellers.spawn(systemd);
            return Ok(());
        };
        let (listener, got) = http::listen(address).await?;
        let token = self.config.http.token()?;
        // Where people have to say who they are, loopback proves nothing: that is where a proxy in front of the console comes from.
        let open = token.is_some() || (got.ip().is_loopback() && !self.config.console.asks_who());
        let serves = match (triggers.is_some() || journal.is_some(), open) {
            (true, true) => "health, metrics and webhooks",
            (true, false) => "health and metrics (no webhooks without http.token_file)",
            (false, _) => "health and metrics",
        };
        match &console {
            Some(_) => info!(address = %got, "the console is at http://{got}/; {serves} are there, too"),
            None => info!(address = %got, "{serves}"),
        }
        let wishes = journal.filter(|_| open).map(|journal| Wishes::new(self.activity(), journal));
        let served = Served { registry, checks, triggers: triggers.filter(|_| open), wishes, token, console };
        self.tellers.spawn(http::serve(listener, served, self.ended.clone()));
        self.tellers.spawn(systemd);
        Ok(())
    }

    /// Whether this process takes work: it is not ending, and what it needs for it can be reached.
    fn checks(&self, told: &Told<'_>) -> Vec<Check> {
        let mut checks = vec![self.drain_check(), self.bus_check(told.queue)];
        if told.store {
            checks.push(self.store_check());
        }
        if let Some(live) = told.live {
            let inventory = live.inventory.clone();
            let acts = self.config.mode == RunMode::Apply && told.queue != Role::Scanner;
            let credentials = (acts || self.config.pulsar.ask_brokers).then(|| CredentialsCheck::new(live.act.clone()));
            checks.push(check("target", move || {
                let inventory = inventory.clone();
                let accepted = OptionFuture::from(credentials.clone().map(CredentialsCheck::run));
                async move {
                    let (reachable, accepted) = tokio::join!(inventory.reachable(), accepted);
                    reachable.map_err(|e| e.to_string()).and(accepted.unwrap_or(Ok(())))
                }
            }));
        }
        if let Some(follow) = told.follow.clone() {
            checks.push(check("follow", move || futures::future::ready(follow.check())));
        }
        checks
    }

    fn drain_check(&self) -> Check {
        let stop = self.stop.clone();
        check("work", move || {
            let ending = stop.is_cancelled();
            async move { if ending { Err("it is ending, and takes no more work".to_owned()) } else { Ok(()) } }
        })
    }

    fn bus_check(&self, queue: Role) -> Check {
        let bus = self.wires.bus.clone();
        check("bus", move || {
            let bus = bus.clone();
            async move { bus.depth(queue).await.map(|_| ()).map_err(|e| e.to_string()) }
        })
    }

    fn store_check(&self) -> Check {
        let scans = self.scans.clone();
        let target = self.config.target().to_owned();
        check("store", move || {
            let (scans, target) = (scans.clone(), target.clone());
            async move { scans.leader(&target).await.map(|_| ()).map_err(|e| e.to_string()) }
        })
    }

    /// Stops everything and waits for what was begun, no longer than [`DRAIN`].
    pub(crate) async fn finish(self) {
        self.stop.cancel();
        let drained = tokio::time::timeout(DRAIN, async {
            self.tasks.close();
            self.tasks.wait().await;
            // What was begun needed them until here.
            self.sharing.cancel();
            self.keeping.close();
            self.keeping.wait().await;
            // What this process had asked for and nobody began is somebody else's at once.
            self.wires.bus.close().await;
            #[cfg(feature = "nats")]
            if let Some(nats) = &self.wires.nats
                && let Err(e) = nats.flush().await
            {
                warn!(
                    error = %e,
                    "not all acknowledgements reached NATS; those events come again and are found to be done"
                );
            }
            self.ended.cancel();
            self.tellers.close();
            // Somebody who keeps a connection open is not waited for.
            let _ = tokio::time::timeout(Duration::from_secs(2), self.tellers.wait()).await;
        });
        if drained.await.is_err() {
            warn!(within_s = DRAIN.as_secs(), "not everything came to its end in time; what was cut off comes again");
        }
    }
}

/// Cancels `stop` at SIGINT or SIGTERM; a second one ends the process at once.
pub(crate) fn stop_on_signals(stop: &CancellationToken) {
    let stop = stop.clone();
    tokio::spawn(async move {
        signalled().await;
        info!("stopping: finishing what was begun; once more ends it at once");
        stop.cancel();
        signalled().await;
        std::process::exit(130);
    });
}

async fn signalled() {
    use tokio::signal::unix::{SignalKind, signal};
    match signal(SignalKind::terminate()) {
        Ok(mut terminate) => tokio::select! { _ = tokio::signal::ctrl_c() => {}, _ = terminate.recv() => {} },
        Err(_) => {
            let _ = tokio::signal::ctrl_c().await;
        }
    }
}
