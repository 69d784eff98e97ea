//! Sends the requests about a namespace's topics to the owner of its `__change_events`.
//!
//! Any broker that gets such a request opens a reader of that topic, also if it only redirects, and closes it only when
//! it loses its last bundle of the namespace. A reader that stays preloads the bundle when its owner leaves.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use reqwest::Url;
use serde_json::Value;

/// Longer than an action. Scans and actions renew the entry when they assign the bundle.
const VALID_FOR: Duration = Duration::from_secs(300);

#[derive(Clone)]
enum Home {
    At(Url),
    /// The owner is behind a proxy or load balancer, and no other broker has a reader.
    UnreachableSoleReader,
}

#[derive(Default)]
pub(super) struct Homes(Mutex<HashMap<String, (Home, Instant)>>);

impl Homes {
    fn lock(&self) -> MutexGuard<'_, HashMap<String, (Home, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the answer to a request about `__change_events`. A proxy or load balancer is no home.
    pub(super) fn record(&self, namespace: &str, answered: &Url, is_redirected: bool, stats: &Value) {
        let owner = stats["ownerBroker"].as_str();
        let subscriptions = stats["subscriptions"].as_object().into_iter().flatten();
        let readers: usize = subscriptions.filter_map(|(_, one)| one["consumers"].as_array()).map(Vec::len).sum();
        let mut homes = self.lock();
        homes.retain(|name, (_, since)| name != namespace && since.elapsed() < VALID_FOR);
        if is_redirected || owner.is_some_and(|owner| is_address_of(answered, owner)) {
            homes.insert(namespace.to_owned(), (Home::At(answered.clone()), Instant::now()));
        } else if owner.is_some() && readers <= 1 {
            homes.insert(namespace.to_owned(), (Home::UnreachableSoleReader, Instant::now()));
        }
    }

    pub(super) fn has_unreachable_sole_reader(&self, namespace: &str) -> bool {
        matches!(self.lock().get(namespace), Some((Home::UnreachableSoleReader, _)))
    }

    /// The broker at which a request starts, and the path for it.
    pub(super) fn route(&self, path: &str) -> Option<(Url, String)> {
        let topic = path.strip_prefix("persistent/").or_else(|| path.strip_prefix(super::inventory::LOAD_STATE))?;
        let (end, _) = topic.match_indices('/').nth(1)?;
        let (namespace, local) = (&topic[..end], &topic[end + 1..]);
        if local.starts_with("__change_events") || local.starts_with("partitioned?") {
            return None;
        }
        let (Home::At(home), _) = self.lock().get(namespace).filter(|(_, since)| since.elapsed() < VALID_FOR)?.clone()
        else {
            return None;
        };
        // The broker then takes a bundle without an owner itself, instead of redirecting to the leader.
        Some((home, format!("{path}{}authoritative=true", if path.contains('?') { '&' } else { '?' })))
    }
}

/// Whether a URL leads to the broker with this id. The id has the plain port if both are open.
pub(super) fn is_address_of(url: &Url, broker: &str) -> bool {
    broker.rsplit_once(':').is_some_and(|(host, port)| {
        url.host_str().is_some_and(|name| name.eq_ignore_ascii_case(host))
            && (url.scheme() == "https" || port.parse().ok() == url.port_or_known_default())
    })
}
