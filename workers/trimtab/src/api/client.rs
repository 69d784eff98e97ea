//! The handle for one target, and the threads that run its calls.

use std::sync::Arc;

use anyhow::Context as _;
use futures::FutureExt;
use futures::future::{BoxFuture, LocalBoxFuture};
use tokio_util::sync::CancellationToken;
use trimtab_target_api::internal::is_recorded_cluster;
use trimtab_targets::Inventory;

use super::{Error, Result, Settings};
use crate::config::ProcessConfig;
use crate::config::selection::select;
use crate::error::{Interrupted, unless_stopped};
use crate::wiring;

/// Plans and acts on one target. It holds no connection or lock between calls.
#[derive(Debug, Clone)]
pub struct Client {
    pub(super) config: Arc<ProcessConfig>,
    pub(super) stop: CancellationToken,
}

impl Client {
    /// Selects one of [`Settings::targets`] without contacting it, for example to protect a resource while it is down.
    /// Without `[targets]`, another system's name selects that system, as `--target` does. The settings must have the
    /// target's address; `NATS_URL` does not supply it.
    ///
    /// # Errors
    /// If there is no such target, or a file that its settings name is invalid.
    pub fn new(settings: &Settings, target: &str) -> Result<Client> {
        let mut config = select(settings.0.clone(), &[target.to_owned()]).map_err(Error::new)?.swap_remove(0);
        config.complete(None, None, None).and_then(|()| config.check()).map_err(Error::new)?;
        // As for a command with a target: the NATS variables are then not sent to the bus too.
        config.nats_flags.has_target = true;
        Ok(Client::of(config, &CancellationToken::new()))
    }

    /// [`Client::new`], which also checks that the target answers.
    ///
    /// # Errors
    /// Also if the target cannot be reached or read.
    pub fn connect(settings: &Settings, target: &str) -> impl Future<Output = Result<Client>> + Send + use<> {
        let client = Client::new(settings, target);
        let check = async |client: Client| {
            let mut config = ProcessConfig::clone(&client.config);
            config.pulsar.ask_brokers = false;
            let live = unless_stopped(&client.stop, wiring::connect_target(&config, None)).await?;
            Ok(live.inventory.identity().await?)
        };
        async move {
            let client = client?;
            client.call(check).await.map(|_| client)
        }
        .boxed()
    }

    /// Makes the running calls of this client and its clones end as soon as that is safe, and later ones fail.
    pub fn stop(&self) {
        self.stop.cancel();
    }

    pub(crate) fn of(config: ProcessConfig, stop: &CancellationToken) -> Client {
        Client { config: Arc::new(config), stop: stop.clone() }
    }

    /// Runs `work` to its end even if the caller drops the future, because an action must be verified and logged.
    pub(super) fn call<T: Send + 'static>(
        &self,
        work: impl AsyncFnOnce(Client) -> anyhow::Result<T> + Send + 'static,
    ) -> BoxFuture<'static, Result<T>> {
        let client = Client { config: self.config.clone(), stop: self.stop.child_token() };
        async move {
            let (_stop, (sender, result)) = (client.stop.clone().drop_guard(), tokio::sync::oneshot::channel());
            if client.stop.is_cancelled() {
                return Err(Error::new(Interrupted));
            }
            let run = move || {
                let mut value = None;
                let ran = run_to_end(Box::pin(async { work(client).await.map(|found| value = Some(found)) }));
                drop(sender.send(ran.map(|()| value)));
            };
            spawn_thread(Box::new(run)).map_err(Error)?;
            result
                .await
                .unwrap_or(Ok(None))
                .and_then(|value| value.context("trimtab panicked; please report this"))
                .map_err(Error)
        }
        .boxed()
    }
}

fn spawn_thread(run: Box<dyn FnOnce() + Send>) -> anyhow::Result<()> {
    // The stack of a main thread, on which the commands run the same code.
    let thread = std::thread::Builder::new().name("trimtab".to_owned()).stack_size(8 << 20);
    thread.spawn(run).map(drop).context("cannot start a thread")
}

/// Ending the runtime ends the tasks that hold connections and locks.
fn run_to_end(work: LocalBoxFuture<'_, anyhow::Result<()>>) -> anyhow::Result<()> {
    tokio::runtime::Runtime::new().context("cannot start the async runtime")?.block_on(work)
}

/// Names the connected cluster if it is not the recorded one.
pub(super) async fn other_cluster(
    inventory: &dyn Inventory,
    recorded: &str,
    fingerprint: &[String],
) -> anyhow::Result<Option<String>> {
    let current = inventory.identity().await?;
    if is_recorded_cluster(inventory, &current, recorded, fingerprint).await? {
        return Ok(None);
    }
    Ok(Some(if recorded == current {
        "another cluster at the same address".to_owned()
    } else {
        format!("{current:?}")
    }))
}
