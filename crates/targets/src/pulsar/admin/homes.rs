//! Sends a request about a topic to its owner, or else to the *home*: the owner of the namespace's `__change_events`.
//!
//! Any broker that gets such a request opens a reader of that topic, also if it only redirects, and closes it only when
//! it loses its last bundle of the namespace. A reader that stays preloads the bundle when its owner leaves.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use reqwest::Url;
use serde_json::Value;

use super::Answer;
use super::inventory::LOAD_STATE;
use crate::pulsar::names::{TopicName, decode};

/// Longer than an action. Scans and actions renew the entry when they assign the bundle.
const VALID_FOR: Duration = Duration::from_secs(300);

/// A broker gets requests for this long after it has answered as an owner. Without a bundle, it would open a new reader.
const OWNER_VALID_FOR: Duration = Duration::from_secs(10);
/// The resources that only a topic's owner serves.
const SERVED_BY_OWNER: [&str; 4] = ["trim", "stats", "internalStats", "unload"];

#[derive(Clone)]
enum Home {
    At(Url),
    /// The owner is behind a proxy or load balancer, and no other broker has a reader.
    UnreachableSoleReader,
}

/// What answers have shown about the bundles of one namespace.
struct Owners {
    boundaries: Vec<u32>,
    renewed: Instant,
    /// By the bundle's lower boundary.
    bundles: HashMap<u32, Url>,
    /// By `host:port`: a broker, and when it last answered as an owner.
    confirmed: HashMap<String, (Url, Instant)>,
}

impl Owners {
    fn current(&self) -> impl Iterator<Item = &Url> {
        self.confirmed.values().filter(|(_, at)| at.elapsed() < OWNER_VALID_FOR).map(|(url, _)| url)
    }
}

/// Where a request starts.
pub(super) struct Route {
    /// The home is the last one.
    pub(super) brokers: Vec<Url>,
    /// Whether each of them answers without a redirect.
    pub(super) is_any_broker: bool,
    pub(super) path: String,
    namespace: String,
    bundle: Option<u32>,
    is_served_by_owner: bool,
}

#[derive(Default)]
pub(in crate::pulsar) struct Homes {
    homes: Mutex<HashMap<String, (Home, Instant)>>,
    owners: Mutex<HashMap<String, Owners>>,
}

impl Homes {
    /// Lets the owner of one topic stand for its bundle. Outdated boundaries only cost redirects.
    pub(in crate::pulsar) fn set_boundaries(&self, namespace: &str, boundaries: Vec<u32>) {
        let mut all = self.owners.lock();
        all.retain(|_, owners| owners.renewed.elapsed() < VALID_FOR);
        let (bundles, confirmed) = all.remove(namespace).map(|old| (old.bundles, old.confirmed)).unwrap_or_default();
        all.insert(namespace.to_owned(), Owners { boundaries, renewed: Instant::now(), bundles, confirmed });
    }

    /// Call it when the namespace's bundles may have been unloaded.
    pub(in crate::pulsar) fn forget_owners(&self, namespace: &str) {
        self.owners.lock().get_mut(namespace).into_iter().for_each(|owners| owners.confirmed.clear());
    }

    /// Learns from the answer to a routed request, or from its absence.
    pub(super) fn learn(&self, route: &Route, answer: Option<&Answer>) {
        let mut all = self.owners.lock();
        let Some((owners, bundle)) = all.get_mut(&route.namespace).zip(route.bundle) else { return };
        match answer.filter(|answer| matches!(answer.status.as_u16(), 200..300 | 404)) {
            Some(answer) if route.is_served_by_owner => {
                owners.renewed = Instant::now();
                owners.bundles.insert(bundle, answer.url.clone());
                owners.confirmed.insert(answer.url.authority().to_owned(), (answer.url.clone(), owners.renewed));
            }
            Some(_) => {}
            None => drop(owners.bundles.remove(&bundle)),
        }
    }

    /// `None` behind a proxy or load balancer.
    pub(in crate::pulsar) fn home(&self, namespace: &str) -> Option<Url> {
        match self.homes.lock().get(namespace)? {
            (Home::At(home), since) if since.elapsed() < VALID_FOR => Some(home.clone()),
            _ => None,
        }
    }

    /// Records the answer to a request about `__change_events`. A proxy or load balancer is no home.
    pub(super) fn record(&self, namespace: &str, answered: &Url, is_redirected: bool, stats: &Value) {
        let owner = stats["ownerBroker"].as_str();
        let subscriptions = stats["subscriptions"].as_object().into_iter().flatten();
        let readers: usize = subscriptions.filter_map(|(_, one)| one["consumers"].as_array()).map(Vec::len).sum();
        let mut homes = self.homes.lock();
        homes.retain(|name, (_, since)| name != namespace && since.elapsed() < VALID_FOR);
        if is_redirected || owner.is_some_and(|owner| is_address_of(answered, owner)) {
            homes.insert(namespace.to_owned(), (Home::At(answered.clone()), Instant::now()));
        } else if owner.is_some() && readers <= 1 {
            homes.insert(namespace.to_owned(), (Home::UnreachableSoleReader, Instant::now()));
        }
    }

    pub(super) fn has_unreachable_sole_reader(&self, namespace: &str) -> bool {
        matches!(self.homes.lock().get(namespace), Some((Home::UnreachableSoleReader, _)))
    }

    /// The brokers that own bundles of the namespace whose policies are at `path`.
    pub(super) fn owners_for_policies(&self, path: &str) -> Vec<Url> {
        let all = self.owners.lock();
        path.strip_prefix("namespaces/")
            .and_then(|name| all.get(name))
            .into_iter()
            .flat_map(Owners::current)
            .cloned()
            .collect()
    }

    /// `None` if the request can start at any broker, or if the home is unknown.
    pub(super) fn route(&self, path: &str) -> Option<Route> {
        let topic = path.strip_prefix("persistent/").or_else(|| path.strip_prefix(LOAD_STATE))?;
        let (end, _) = topic.match_indices('/').nth(1)?;
        let (namespace, rest) = (&topic[..end], &topic[end + 1..]);
        let (local, resource) = rest.split_once('/').unwrap_or((rest, ""));
        // The other requests about `__change_events` find the home.
        if (local.starts_with("__change_events") && rest != "__change_events/internalStats")
            || local.starts_with("partitioned?")
        {
            return None;
        }
        let home = self.home(namespace)?;
        let name = decode(local).and_then(|local| TopicName::of_subject(&format!("persistent://{namespace}/{local}")));
        let hash = name.as_ref().map(TopicName::bundle_hash);
        let all = self.owners.lock();
        let owners = all.get(namespace);
        let bundle = owners.and_then(|owners| owners.boundaries.iter().copied().rfind(|start| Some(*start) <= hash));
        let (owner, is_any_broker) =
            (owners.and_then(|owners| owners.bundles.get(&bundle?)), resource == "internal-info");
        let serves = |url: &&Url| {
            url.origin() != home.origin()
                && (is_any_broker || owner.is_some_and(|owner| owner.origin() == url.origin()))
        };
        Some(Route {
            brokers: owners.into_iter().flat_map(Owners::current).filter(serves).chain([&home]).cloned().collect(),
            is_any_broker,
            // The broker then takes a bundle without an owner itself, instead of redirecting to the leader.
            path: format!("{path}{}authoritative=true", if path.contains('?') { '&' } else { '?' }),
            namespace: namespace.to_owned(),
            bundle,
            is_served_by_owner: path.starts_with(LOAD_STATE) || SERVED_BY_OWNER.contains(&resource),
        })
    }
}

/// Whether a URL leads to the broker with this id. The id has the plain port if both are open.
pub(super) fn is_address_of(url: &Url, broker: &str) -> bool {
    broker.rsplit_once(':').is_some_and(|(host, port)| {
        url.host_str().is_some_and(|name| name.eq_ignore_ascii_case(host))
            && (url.scheme() == "https" || port.parse().ok() == url.port_or_known_default())
    })
}
