//! The documents in `schemas/` match the Rust types, and every released example still conforms to them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use trimtab_events::{Body, Event, PlanDocument, schema};

fn schemas() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../schemas")
}

fn json(path: &Path) -> Value {
    let text = std::fs::read_to_string(path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    serde_json::from_str(&text).unwrap_or_else(|e| panic!("{}: {e}", path.display()))
}

/// With `TRIMTAB_TEST_UPDATE_SCHEMAS=1`, this test writes the documents.
#[test]
fn schema_files_match_the_types() {
    let update = std::env::var_os("TRIMTAB_TEST_UPDATE_SCHEMAS").is_some();
    let mut expected: Vec<String> = Vec::new();
    let console = ("console.openapi.json".to_owned(), trimtab_console::openapi());
    for (name, document) in schema::all().into_iter().chain([console]) {
        let path = schemas().join(&name);
        let text = format!("{}\n", serde_json::to_string_pretty(&document).unwrap());
        if update {
            std::fs::create_dir_all(schemas()).unwrap();
            std::fs::write(&path, &text).unwrap();
        }
        let stored = std::fs::read_to_string(&path).unwrap_or_default();
        assert!(
            stored == text,
            "schemas/{name} does not match the types; regenerate it with TRIMTAB_TEST_UPDATE_SCHEMAS=1 tests/run \
                 --quick schemas::"
        );
        expected.push(name);
    }
    let files = std::fs::read_dir(schemas()).unwrap().map(|entry| entry.unwrap());
    let mut stored: Vec<String> =
        files.filter(|f| f.path().is_file()).map(|f| f.file_name().into_string().unwrap()).collect();
    expected.sort();
    stored.sort();
    assert_eq!(stored, expected, "schemas/ contains a document that is not generated");
}

/// Compiles each schema once.
fn validator(name: &str) -> Arc<jsonschema::Validator> {
    static COMPILED: Mutex<BTreeMap<String, Arc<jsonschema::Validator>>> = Mutex::new(BTreeMap::new());
    let compile =
        || jsonschema::draft202012::new(&json(&schemas().join(name))).unwrap_or_else(|e| panic!("{name}: {e}"));
    COMPILED.lock().unwrap().entry(name.to_owned()).or_insert_with(|| compile().into()).clone()
}

fn errors(validator: &jsonschema::Validator, value: &Value) -> Vec<String> {
    validator.iter_errors(value).map(|e| format!("{}: {e}", e.instance_path())).collect()
}

/// Parses a document with the Rust types.
fn parse(document: &Value) -> Result<(), String> {
    if document.get("format_version").is_some() {
        return serde_json::from_value::<PlanDocument>(document.clone()).map(|_| ()).map_err(|e| e.to_string());
    }
    let event = Event::from_bytes(document.to_string().as_bytes()).map_err(|e| e.to_string())?;
    event.body().map(|_| ()).map_err(|e| e.to_string())
}

/// Returns the schema errors of a plan, or of an event's envelope and data.
fn validate(document: &Value) -> Vec<String> {
    if document.get("format_version").is_some() {
        return errors(&validator("plan.v1.json"), document);
    }
    let kind = document["type"].as_str().unwrap();
    let Some((_, file)) = Body::KINDS.iter().find(|(known, _)| *known == kind) else {
        return vec![format!("type {kind}")];
    };
    [errors(&validator("event.v1.json"), document), errors(&validator(file), &document["data"])].concat()
}

/// Returns the path and content of every stored example.
fn examples() -> Vec<(PathBuf, Value)> {
    let mut found = Vec::new();
    for version in std::fs::read_dir(schemas().join("examples")).unwrap() {
        for file in std::fs::read_dir(version.unwrap().path()).unwrap() {
            let path = file.unwrap().path();
            found.push((path.clone(), json(&path)));
        }
    }
    found
}

#[test]
fn examples_of_every_version_parse_and_match_their_schema() {
    let examples = examples();
    for (path, document) in &examples {
        assert_eq!(parse(document), Ok(()), "{}", path.display());
        assert_eq!(validate(document), Vec::<String>::new(), "{}", path.display());
    }
    for (kind, _) in Body::KINDS {
        assert!(examples.iter().any(|(_, document)| document["type"] == *kind), "no example of {kind}");
    }
    assert!(examples.iter().any(|(_, document)| document.get("format_version").is_some()), "no example of a plan");
}

#[test]
fn every_event_belongs_to_a_queue() {
    for (path, document) in examples() {
        if document.get("format_version").is_none() {
            let event = Event::from_bytes(document.to_string().as_bytes()).unwrap();
            assert!(trimtab_bus::Role::of(&event).is_some(), "{}", path.display());
        }
    }
}

/// Collects the JSON pointers of all objects, except maps with arbitrary keys.
fn collect_objects(value: &Value, at: &str, out: &mut Vec<String>) {
    match value {
        // These parts of a plan only inform, and can grow.
        _ if ["/annotations", "/accounting", "/storage"].contains(&at) => {}
        Value::Object(fields) => {
            let is_map = ["inputs", "verdicts", "failed_shards", "references", "incomplete", "named", "kept"]
                .iter()
                .any(|name| at.ends_with(&format!("/{name}")));
            if !is_map {
                out.push(at.to_owned());
            }
            fields.iter().for_each(|(name, value)| collect_objects(value, &format!("{at}/{name}"), out));
        }
        Value::Array(items) => {
            items.iter().enumerate().for_each(|(i, value)| collect_objects(value, &format!("{at}/{i}"), out))
        }
        _ => {}
    }
}

#[test]
fn unknown_field_is_rejected_by_types_and_schemas() {
    for (path, document) in examples() {
        let mut all = Vec::new();
        collect_objects(&document, "", &mut all);
        for at in all {
            let mut extra = document.clone();
            extra.pointer_mut(&at).unwrap()["surprise"] = json!(1);
            assert!(parse(&extra).is_err(), "{}: the types accept an unknown field at {at:?}", path.display());
            assert!(!validate(&extra).is_empty(), "{}: the schema accepts an unknown field at {at:?}", path.display());
        }
    }
}

/// A `$ref` points into the document itself or to a file next to it.
#[test]
fn every_asyncapi_reference_resolves() {
    fn collect_refs(value: &Value, out: &mut Vec<String>) {
        match value {
            Value::Object(fields) => {
                out.extend(fields.get("$ref").and_then(Value::as_str).map(str::to_owned));
                fields.values().for_each(|value| collect_refs(value, out));
            }
            Value::Array(items) => items.iter().for_each(|value| collect_refs(value, out)),
            _ => {}
        }
    }
    let document = json(&schemas().join("asyncapi.json"));
    let mut all = Vec::new();
    collect_refs(&document, &mut all);
    for reference in &all {
        let found = match reference.strip_prefix('#') {
            Some(pointer) => document.pointer(pointer).is_some(),
            None => schemas().join(reference).is_file(),
        };
        assert!(found, "{reference}");
    }
    for (_, file) in Body::KINDS {
        assert!(all.contains(&format!("./{file}")), "no channel carries {file}");
    }
}
