//! Credentials for brokers.
