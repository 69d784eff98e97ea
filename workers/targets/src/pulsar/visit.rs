//! The steps that actions on a topic share: trim, verify in the metadata, unload.

use std::time::Duration;

use tokio::time::Instant;

use super::act::ActOptions;
use super::admin::Admin;
use super::admin::topics::Connected;
use super::inventory::PulsarInventory;
use super::metadata::managed_ledger_info;
use super::names::TopicName;
use crate::error::{Class, Result, TargetError};

/// How long an unload waits for the broker to store acknowledgements.
const CURSOR_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether none of these ledgers is in the topic's list any more.
async fn gone(inventory: &PulsarInventory, name: &TopicName, ledgers: &[i64]) -> Result<bool> {
    let Some((value, _)) = inventory.zk().get(&name.path()).await? else { return Ok(true) };
    let list = managed_ledger_info(&value)
        .map_err(|e| TargetError::new(Class::Invalid, format!("reading {} again", name.subject()), e))?;
    Ok(!list.ledgers.iter().any(|info| ledgers.contains(&info.id)))
}

/// Trims, and looks until the metadata shows that these ledgers are gone; false when the time allowed for that is over. `again`:
/// the trim is asked for each time it does not, since what is to make it possible may not be finished.
pub(super) async fn trim(
    admin: &Admin,
    inventory: &PulsarInventory,
    times: &ActOptions,
    name: &TopicName,
    ledgers: &[i64],
    again: bool,
) -> Result<bool> {
    let deadline = Instant::now() + times.settle;
    let mut wait = times.look_every;
    admin.trim(name).await?;
    loop {
        if gone(inventory, name, ledgers).await? {
            return Ok(true);
        }
        if Instant::now() + wait > deadline {
            return Ok(false);
        }
        tokio::time::sleep(wait).await;
        wait = (wait * 2).min(Duration::from_secs(1));
        if again && !gone(inventory, name, ledgers).await? {
            admin.trim(name).await?;
        }
    }
}

/// Closes a topic again after a visit, unless somebody uses it by now. Whether it was closed, and why not.
pub(super) async fn close(admin: &Admin, name: &TopicName) -> (bool, Option<String>) {
    let closed = async {
        let mut connected = admin.connected(name).await?;
        if connected.delivered > 0 && connected.producers + connected.consumers == 0 {
            wait_for_cursor_ledgers(admin, name).await;
            connected = admin.connected(name).await?;
        }
        if connected.producers + connected.consumers > 0 {
            let Connected { producers, consumers, .. } = connected;
            return Ok(Some(format!("left open: {producers} producers and {consumers} consumers are connected")));
        }
        admin.unload(name).await?;
        Ok::<_, TargetError>(None)
    };
    match closed.await {
        Ok(why_not) => (why_not.is_none(), why_not),
        // A topic that stays open is no reason to call what was done there failed.
        Err(e) => (false, Some(format!("the topic was not closed again: {e}"))),
    }
}

/// An unload drops acknowledgements that wait for a cursor ledger, and the broker then redelivers their messages.
///
/// After a timeout or an error the unload still follows: the broker may delete a topic that stays loaded and inactive.
async fn wait_for_cursor_ledgers(admin: &Admin, name: &TopicName) {
    let deadline = Instant::now() + CURSOR_TIMEOUT;
    loop {
        match admin.switching_cursors(name).await {
            Ok(cursors) if cursors.is_empty() => return,
            Ok(_) if Instant::now() < deadline => tokio::time::sleep(Duration::from_millis(50)).await,
            cursors => {
                tracing::warn!(
                    topic = name.subject(),
                    ?cursors,
                    "acknowledgements may not be stored; expect redeliveries"
                );
                return;
            }
        }
    }
}
