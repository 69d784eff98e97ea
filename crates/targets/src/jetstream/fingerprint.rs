//! Recognises a NATS deployment by the creation times of its streams.
//!
//! NATS has no persistent cluster ID: cluster and account names repeat, and a server ID changes at every start.

use futures::future::join_all;

use super::account::Account;
use super::names::StreamName;
use trimtab_target_api::{RateLimiter, Result};

/// Streams sampled per account. The deployment is recognised while any one of them exists.
const SAMPLED: usize = 8;

async fn token(account: &Account, limiter: &RateLimiter, stream: &str) -> Result<Option<String>> {
    let subject = StreamName::new(account.name(), stream).subject();
    Ok(account.stream_info(limiter, stream).await?.map(|info| format!("{subject}@{}", info.stream.created_ns)))
}

pub(super) async fn take(accounts: &[Account], limiter: &RateLimiter) -> Result<Vec<String>> {
    let mut tokens = Vec::new();
    for account in accounts {
        let streams = account.streams(limiter).await?;
        // Spread the sample, since streams with similar names tend to be deleted together.
        let sample = streams.iter().step_by(streams.len().div_ceil(SAMPLED).max(1));
        let read = join_all(sample.map(|stream| token(account, limiter, stream))).await;
        // The scan reports unreadable streams.
        tokens.extend(read.into_iter().flatten().flatten());
    }
    Ok(tokens)
}

pub(super) async fn matches(accounts: &[Account], limiter: &RateLimiter, fingerprint: &[String]) -> Result<bool> {
    let mut result = Ok(false);
    for known in fingerprint {
        let Some(name) = known.rsplit_once('@').and_then(|(subject, _)| StreamName::of_subject(subject)) else {
            continue;
        };
        let Some(account) = accounts.iter().find(|account| account.name() == name.account) else { continue };
        match token(account, limiter, &name.stream).await {
            Ok(found) if found.as_ref() == Some(known) => return Ok(true),
            Ok(_) => {}
            Err(e) => result = Err(e),
        }
    }
    result
}
