//! Pulsar's metadata stores and what is read from them.
