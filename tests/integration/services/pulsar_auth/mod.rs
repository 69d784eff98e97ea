//! Authentication and proxies for Pulsar brokers.
