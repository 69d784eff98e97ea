//! Released events, for the unit tests.

use serde_json::Value;

/// The data of an event that release 0.1.0 published.
pub(crate) fn example(name: &str) -> Value {
    let path = format!("{}/../../schemas/examples/0.1.0/{name}.json", env!("CARGO_MANIFEST_DIR"));
    serde_json::from_slice::<Value>(&std::fs::read(path).unwrap()).unwrap()["data"].take()
}
