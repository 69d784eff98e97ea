//! Empty: the JetStream target is in `runtime::targets::jetstream`.
