//! Connects to the bookies of the configured cluster.

use std::sync::Arc;

use trimtab_runtime::internal::systems::PULSAR;
use trimtab_targets::bookies::{BookieCluster, BookieHttpOptions};

use super::metadata::{bookkeeper_location, rate_limiter, require_store, stores};
use super::tls::read_certificates;
use crate::config::ProcessConfig;
use crate::error::Usage;

/// The number of bookies that a read-only command queries concurrently.
pub(crate) const CONCURRENT_BOOKIES: usize = 8;

/// Connects to BookKeeper's metadata. No bookie is contacted yet.
pub(crate) async fn connect_bookies(config: &ProcessConfig) -> anyhow::Result<Arc<BookieCluster>> {
    if config.system.cluster() != PULSAR {
        anyhow::bail!(Usage("bookies are found through a Pulsar cluster; give --from zk://HOST:PORT".to_owned()));
    }
    require_store(config, "bookies are found through their registrations in BookKeeper's metadata")?;
    let http = &config.bookkeeper.http;
    let certificates = read_certificates("bookkeeper.http", &http.ca_file, &http.cert_file, &http.key_file)?;
    let uses_tls = http.tls || http.ca_file.is_some() || http.cert_file.is_some();
    let options = BookieHttpOptions {
        allowed_hosts: http.host_patterns()?,
        tls: uses_tls.then_some(certificates),
        timeout: http.timeout,
    };
    let (_, root) = bookkeeper_location(config)?;
    let stores = stores(config, &rate_limiter(config)?).await?;
    Ok(Arc::new(BookieCluster::new(stores, &root, options)?))
}
