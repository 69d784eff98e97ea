//! Tests of each target system: Pulsar, BookKeeper, Hedwig, JetStream and Kafka.

mod attach;
mod hedwig;
mod jetstream;
mod orphans;
mod pipeline;
mod recovery;
mod rig_smoke;
