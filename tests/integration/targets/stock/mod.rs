//! Pulsar with stock broker settings.
